"""The shared server that this user has joined with `claudebench join`. It replaces the local server as the default."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from claudebench.base.machine.data_dir import default_data_dir

FOLDER = "claudebench-membership"  # a distinctive name, because a remote server's guard knows no local paths
URL_FILE = "url"
USER_FILE = "token"
AGENTS_FILE = "agent-token"
CA_FILE = "ca.pem"


class Membership(NamedTuple):
    """The URL of a joined server, and the files needed to connect to it."""

    url: str
    token_file: Path  # the user's own token
    agent_token_file: Path
    ca_file: Path | None  # None if the system already trusts the certificate authority


def membership_folder() -> Path:
    """Return the private folder that holds the URL and the tokens. The folder may not exist."""
    # A relative data directory could lead into a hostile repository. Below /dev/null, it cannot exist.
    return Path("/dev/null", default_data_dir(), FOLDER)


def find_membership(url: str = "") -> Membership | None:
    """Return the user's membership, or None if there is none or `url` names a different server."""
    folder = membership_folder()
    try:
        joined_url = (folder / URL_FILE).read_text(encoding="utf-8").strip()
    except OSError:
        return None
    if url and url.rstrip("/") != joined_url:
        return None
    # An environment variable could point to a hostile folder with its own URL and links to the real tokens.
    if (folder / USER_FILE).is_symlink() or (folder / AGENTS_FILE).is_symlink():
        return None
    ca_file = folder / CA_FILE
    return Membership(joined_url, folder / USER_FILE, folder / AGENTS_FILE, ca_file if ca_file.exists() else None)
