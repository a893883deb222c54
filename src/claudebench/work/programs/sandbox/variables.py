"""Keeps the secrets in the user's environment out of the sandbox. They are recognised by name and by value."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.base.secrets.redaction import find_candidates
from claudebench.base.secrets.secret_names import PUBLIC_KEY, names_secret
from claudebench.work.programs.sandbox.network.proxy import PROXY_VARIABLES

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

DESKTOP_VARIABLES = frozenset({
    "SSH_AUTH_SOCK", "SSH_AGENT_PID", "SSH_ASKPASS", "GIT_ASKPASS", "SUDO_ASKPASS", "GPG_AGENT_INFO", "KRB5CCNAME",
    "GNOME_KEYRING_CONTROL", "DISPLAY", "WAYLAND_DISPLAY", "XAUTHORITY", "ICEAUTHORITY", "SESSION_MANAGER",
    "DBUS_SESSION_BUS_ADDRESS", "XDG_RUNTIME_DIR", "DOCKER_HOST", "CONTAINER_HOST", "TMUX", "STY", "KITTY_LISTEN_ON",
    "NVIM", "VSCODE_IPC_HOOK_CLI", "VSCODE_GIT_IPC_HANDLE", "WSL_INTEROP",
})  # fmt: skip
"""Variables that lead to a key agent, or to a program that runs commands outside the sandbox."""
FURTHER_SECRET_NAMES = re.compile(
    r"""
    (^|_) (token | password | pat | jwt | cookie | creds | webhook | (api|access|private)_?keys?) (_|$)
    | ^(op|bw)_session             # an unlocked password manager
    | ^direnv_diff$                # a compressed copy of other variables
    | ^__mise_(diff|session)$
    | ^sentry_dsn$
    | npm_?auth_?ident$
    """,
    re.IGNORECASE | re.VERBOSE,
)
PUBLIC_NAMES = re.compile(
    rf"PWD|OLDPWD|LS_COLORS|COREPACK_INTEGRITY_KEYS|GIT_CONFIG_KEY_\d+|CLAUDEBENCH_WORKSPACE|(\w+_)?(?i:{PUBLIC_KEY})"
    r"|WORKTREE_ID|COMPOSE_PROJECT_NAME"
)
SWITCH = re.compile(r"|\d{1,2}|true|false|yes|no|on|off", re.IGNORECASE)
PATH_LIST = re.compile(r":?/[^\s=]*")
BUNDLER_LOGIN = re.compile(r"BUNDLE_(?!(BUILD|MIRROR|LOCAL|GEM)__)\S+__\S+")  # named after a host: BUNDLE_EXAMPLE__COM
CONDA_LOGIN = re.compile(r"(https?://[^/\s]+)/t/[\w-]{16,}")
WEB_LOGIN = re.compile(r"\b(https?://|socks5h?://)[^/\s\"']*@")
PROXY_LOGIN = re.compile(r"""(proxy["']?[\s=:]+["']?(?:\w+://)?)[^\s/"']+@""", re.IGNORECASE)  # the scheme is optional
LOOPBACK_URL = re.compile(r"[\w+:]+://([^/\s?#]*@)?(localhost|127(\.\d+){3}|\[::1\])(:\d+)?(/[\w./-]*)?(\?[\w=&-]*)?")


def drop_secrets(environment: Mapping[str, str], kept: Collection[str]) -> dict[str, str]:
    """Return an environment without secrets and without the user's desktop, except for the variables in `kept`."""
    variables = {}
    for name, value in environment.items():
        if name in PROXY_VARIABLES:  # the gate uses the proxy, and a program's own servers must not go through it
            continue
        if name in kept:
            variables[name] = value
        elif name.lower().endswith("_proxy") and "@" in value:  # such as PIP_PROXY
            continue
        elif _is_local_service(name, value):
            variables[name] = value
        elif name not in DESKTOP_VARIABLES:
            # A registry keeps its address. Without it, a private package's name would be looked up in the public one.
            public_value = remove_logins(value)
            if not is_secret(name, public_value):
                variables[name] = public_value
            elif name.startswith("GIT_CONFIG_VALUE_"):
                variables[name] = ""  # git refuses to start if one of the series is missing
    return variables


def list_withheld(environment: Mapping[str, str], kept: Collection[str]) -> list[str]:
    """Return the sorted names of the variables that lose a secret in the sandbox."""
    passed = drop_secrets(environment, kept)
    names = environment.keys() - DESKTOP_VARIABLES - set(PROXY_VARIABLES)
    return sorted(name for name in names if passed.get(name) != environment[name])


def remove_logins(text: str) -> str:
    """Return a text without the user names, passwords and tokens in its web and proxy URLs."""
    return CONDA_LOGIN.sub(r"\1", WEB_LOGIN.sub(r"\1", remove_proxy_logins(text)))


def remove_proxy_logins(text: str) -> str:
    """Return a text without the logins in its proxy settings."""
    return PROXY_LOGIN.sub(r"\1", text)


def is_secret(name: str, value: str) -> bool:
    """Whether a variable or a setting holds a secret."""
    if SWITCH.fullmatch(value) or PUBLIC_NAMES.fullmatch(name):
        return False
    if _has_secret_name(name) or BUNDLER_LOGIN.fullmatch(name):
        return True
    is_path = name.endswith("PATH") or PATH_LIST.fullmatch(value)  # a folder's name can look random
    return not is_path and bool(find_candidates(value))


def _has_secret_name(name: str) -> bool:
    last_part = re.split(r"[:.]", name)[-1]  # as in `//registry.example.com/:_authToken`
    return names_secret(last_part) or bool(FURTHER_SECRET_NAMES.search(last_part))


def _is_local_service(name: str, value: str) -> bool:
    """Whether this is the URL of a service on this machine, such as a test database. Our own store is excluded."""
    return bool(LOOPBACK_URL.fullmatch(value)) and not name.startswith("CLAUDEBENCH_") and not _has_secret_name(name)
