"""The environment variables with a token for GitHub, Gitea or Forgejo, and how a process keeps them to itself."""

from __future__ import annotations

import os

GITHUB_VARIABLES = ("GH_TOKEN", "GITHUB_TOKEN")
ENTERPRISE_VARIABLES = ("GH_ENTERPRISE_TOKEN", "GITHUB_ENTERPRISE_TOKEN")
TOKEN_VARIABLES = frozenset({*GITHUB_VARIABLES, *ENTERPRISE_VARIABLES, "GITEA_TOKEN", "FORGEJO_TOKEN"})

_withheld: dict[str, str] = {}


def withhold_tokens() -> None:
    """Move the tokens from the environment into memory, so that no child inherits them. Call it before any starts."""
    import ctypes  # noqa: PLC0415 - only a worker with a forge needs it

    getenv = ctypes.CDLL(None).getenv
    getenv.restype = ctypes.c_void_p
    for name in TOKEN_VARIABLES.intersection(os.environ):
        address = getenv(name.encode())
        # /proc/PID/environ and `ps e` show the memory that the process started with, even after a variable is unset.
        if address:
            ctypes.memset(address, ord("*"), len(ctypes.string_at(address)))
        _withheld[name] = os.environ.pop(name)


def read_withheld() -> dict[str, str]:
    """Return the withheld variables."""
    return dict(_withheld)


def read_tokens() -> dict[str, str]:
    """Return the token variables, including the withheld ones."""
    return _withheld | {name: os.environ[name] for name in TOKEN_VARIABLES.intersection(os.environ)}


def environment_without_tokens() -> dict[str, str]:
    """Return the environment without the token variables."""
    return {name: value for name, value in os.environ.items() if name not in TOKEN_VARIABLES}
