"""The shared server that this user has joined with `claudebench join`. It replaces their own one as the default."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from claudebench.machine.data_dir import default_data_dir

FOLDER = "claudebench-membership"  # the guard of the server knows no path of this machine, only this name
URL_FILE = "url"
PERSON_FILE = "token"
AGENTS_FILE = "agent-token"
CA_FILE = "ca.pem"


class Membership(NamedTuple):
    """`token_file` has the token of the person. `ca_file` is None if the system knows the certificate's authority."""

    url: str
    token_file: Path
    agent_token_file: Path
    ca_file: Path | None


def membership_folder() -> Path:
    """Return the private folder with the URL and the tokens, which may not exist."""
    return Path("/dev/null", default_data_dir(), FOLDER)  # a relative path could lead into a repository


def find_membership(url: str = "") -> Membership | None:
    """Return None if this user has joined no server, or another one than that of `url`."""
    folder = membership_folder()
    try:
        joined = (folder / URL_FILE).read_text(encoding="utf-8").strip()
    except OSError:
        return None
    if url and url.rstrip("/") != joined:
        return None
    # A variable can name a folder of a repository, which has its own URL, and links to the real tokens.
    if (folder / PERSON_FILE).is_symlink() or (folder / AGENTS_FILE).is_symlink():
        return None
    ca_file = folder / CA_FILE
    return Membership(joined, folder / PERSON_FILE, folder / AGENTS_FILE, ca_file if ca_file.exists() else None)
