"""What a coding agent needs in the sandbox. The module `sandbox` in its package returns it from `find_needs`."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from claudebench.agents.programs.light_http import SANDBOX_VARIABLE
from claudebench.agents.setup.json_settings import NAME, read_object, section
from claudebench.agents.setup.settings_files import decode
from claudebench.client.address import TOKEN_VARIABLE

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from pathlib import Path

    from claudebench.agents.setup.json_settings import Json
    from claudebench.work.programs.sandbox.admission import FileAdmission
    from claudebench.work.programs.sandbox.network.proxy import HttpProxy

SERVER_VARIABLES = (TOKEN_VARIABLE, SANDBOX_VARIABLE)  # our MCP server needs them, and agents pass on few by themselves
AWS_KEYS = r"AWS_\w+"
GOOGLE_KEY_FILE = "GOOGLE_APPLICATION_CREDENTIALS"
_ASSIGNMENT = re.compile(r"""(?m)^(?:export )?(\w+) *= *["']?([^"'#\n]*[^"'#\s])""")


class LoginFile(NamedTuple):
    """A JSON file with OAuth tokens, which its agent rewrites when it refreshes them.

    Args:
        path: the user's file.
        part: the only top-level key that the sandbox gets, or '' for all.
        folder_variable: the variable that moves the file, for an agent that refuses a link in its place.
    """

    path: Path
    part: str = ""
    folder_variable: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class SandboxNeeds:
    """The files, variables and hosts of one agent. Each path is the same inside and outside the sandbox.

    Args:
        folders: the agent's folders. Each run begins with empty ones, so it cannot leave settings for the next run.
        sealed: other folders from which it loads settings. They are read-only, and empty unless `readable`.
        settings: the texts of read-only files: the user's settings, without other programs' secrets.
        find_local_settings: receives the user's checkout, and returns further `settings` that the agent reads there.
        state: the texts of the files with which those folders begin. The agent's changes are discarded.
        instructions: files such as CLAUDE.md. They and their `@imports` are readable.
        readable: other files and folders of the user, such as skills.
        hooks: the parts of the settings that name the user's scripts, which are readable too.
        conversations: the folder of transcripts. It has only this task's, and outlasts the worktree.
        prepare_conversations: receives the real location of that folder before each run.
        login: the login that is shared with the user. Without a `folder_variable`, it lies in one of `folders`.
        variables: the agent's own keys, and other variables that it needs.
        hosts: the addresses of its model and its login, as in `sandbox_hosts`. A repository's settings add none.
        quiet_hosts: the hosts that it calls unasked and does not need. Their refusal is not reported.
        proxy: the proxy that it would use outside. Its own settings can name one.
        login_problem: why the agent could not log in, and what to do, or ''.
    """

    folders: Sequence[Path]
    sealed: Sequence[Path] = ()
    settings: Mapping[Path, str]
    find_local_settings: Callable[[Path, FileAdmission], Mapping[Path, str]] = lambda _checkout, _admission: {}
    state: Mapping[Path, str] = field(default_factory=dict)
    instructions: Sequence[Path]
    readable: Sequence[Path]
    hooks: object
    conversations: Path
    prepare_conversations: Callable[[Path], None] | None = None
    login: LoginFile | None = None
    variables: Mapping[str, str]
    hosts: Sequence[str]
    quiet_hosts: Sequence[str] = ()
    proxy: HttpProxy | None = None
    login_problem: str = ""


def read_text(path: Path) -> str:
    """Return the text of one of the user's files, or '' if there is none."""
    return decode(path.read_bytes(), errors="replace") if path.is_file() else ""


def read_json(path: Path) -> Json:
    """Return the settings in one of the user's files, or {} if there is none. Raise ValueError for a broken file."""
    try:
        return read_object(read_text(path), comments=True, commas=True)
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from None


def read_variables(path: Path) -> dict[str, str]:
    """Return the variables in one of the user's `.env` files, or {} if there is none."""
    return dict(_ASSIGNMENT.findall(read_text(path)))


def find_paths(folder: Path, patterns: str) -> list[Path]:
    """Return the entries of a folder that match any of the space-separated glob patterns."""
    return [path for pattern in patterns.split() for path in sorted(folder.glob(pattern))]


def select_variables(patterns: Sequence[str], variables: Mapping[str, str] = os.environ) -> dict[str, str]:
    """Return the variables whose whole name matches any of the regular expressions."""
    return {name: value for name, value in variables.items() if re.fullmatch("|".join(patterns), name)}


def is_switched_on(value: object) -> bool:
    """Whether the value of a variable means yes."""
    return str(value).lower() in ("1", "true", "yes", "on")


def select_our_server(settings: Json) -> Json:
    """Return the `mcpServers` with only our server, which gets the task token. Others can have secrets in any field."""
    server = section(section(settings, "mcpServers"), NAME)
    variables = section(server, "env") | {name: "${" + name + "}" for name in SERVER_VARIABLES}
    return {NAME: server | {"env": variables}} if server else {}
