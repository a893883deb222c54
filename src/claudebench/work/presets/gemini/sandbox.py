"""What Gemini CLI needs in the sandbox of `claudebench work`."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING

from claudebench.agents.adapters.gemini.settings import AGENT
from claudebench.agents.setup.json_settings import section
from claudebench.agents.setup.settings_files import user_folder
from claudebench.work.presets.sandbox.hosts import GOOGLE_LOGIN, GOOGLE_METADATA, list_url_hosts, list_vertex_hosts
from claudebench.work.presets.sandbox.needs import (
    GOOGLE_KEY_FILE,
    SandboxNeeds,
    find_paths,
    is_switched_on,
    read_json,
    read_text,
    read_variables,
    select_our_server,
    select_variables,
)
from claudebench.work.programs.sandbox.network.proxy import find_proxy
from claudebench.work.programs.sandbox.variables import drop_secrets

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

READABLE = "skills commands agents hooks policies extensions"
# Gemini keeps its refresh token when it refreshes, so the user's login stays valid and a plain copy is enough.
STATE = "oauth_creds.json google_accounts.json installation_id trustedFolders.json state.json"
KEYS = r"GEMINI_(API_KEY|CLI_CUSTOM_HEADERS)"
VERTEX_KEYS = rf"GOOGLE_API_KEY|GOOGLE_CLOUD_ACCESS_TOKEN|{GOOGLE_KEY_FILE}"
KEYRING = (
    "its login is missing or in the keyring, which the sandbox cannot reach; set GEMINI_API_KEY, "
    "or log in with Google while GEMINI_FORCE_ENCRYPTED_FILE_STORAGE is not set"
)
QUIET_HOSTS = ("play.googleapis.com", GOOGLE_METADATA)  # the first receives its usage statistics


def find_needs(home: Path, _command: Sequence[str]) -> SandboxNeeds:
    """Return the files, variables and hosts of Gemini CLI."""
    folder = user_folder(AGENT, home)
    settings = read_json(folder / "settings.json")
    from_file = read_variables(folder / ".env") or read_variables(home / ".env")
    environment = {**from_file, **os.environ}
    unset = {name: value for name, value in from_file.items() if name not in os.environ}
    defaults = select_variables([r"(GEMINI|GOOGLE)_\w+"], unset)
    method = section(section(settings, "security"), "auth").get("selectedType")
    uses_vertex = method == "vertex-ai" or is_switched_on(environment.get("GOOGLE_GENAI_USE_VERTEXAI"))
    keys = select_variables([KEYS, VERTEX_KEYS] if uses_vertex else [KEYS], environment)
    login = folder / "oauth_creds.json"
    lacks_login = (method == "oauth-personal" and not login.exists()) or (method == "gemini-api-key" and not keys)
    return SandboxNeeds(
        folders=[folder],
        settings={
            folder / "settings.json": json.dumps(settings | {"mcpServers": select_our_server(settings)}),
            folder / ".env": "",  # without it, Gemini would load a `~/.env` that an earlier run has written
            **dict.fromkeys(find_paths(folder, "extensions/*/.env"), ""),
        },
        state={file: read_text(file) for file in find_paths(folder, STATE)},
        instructions=find_paths(folder, "*.md"),
        readable=[*find_paths(folder, READABLE), home / ".agents/skills"],
        hooks=settings.get("hooks"),
        conversations=folder / "tmp",
        # Gemini's own sandbox is a container, which cannot start in ours.
        variables={**drop_secrets(defaults, kept=()), **keys, "GEMINI_SANDBOX": "false"},
        hosts=_list_hosts(environment, uses_vertex=uses_vertex, has_login=login.exists()),
        quiet_hosts=QUIET_HOSTS,
        proxy=find_proxy(environment),
        login_problem=KEYRING if lacks_login else "",
    )


def _list_hosts(environment: Mapping[str, str], *, uses_vertex: bool, has_login: bool) -> list[str]:
    """Return the hosts of the model for each way in which the user can log in."""
    urls = [environment.get("GOOGLE_GEMINI_BASE_URL") or "https://generativelanguage.googleapis.com"]
    hosts: list[str] = []
    if uses_vertex:
        hosts += list_vertex_hosts(environment)
        urls.append(environment.get("GOOGLE_VERTEX_BASE_URL", ""))
    if has_login:
        hosts += GOOGLE_LOGIN
        urls.append(environment.get("CODE_ASSIST_ENDPOINT") or "https://cloudcode-pa.googleapis.com")
    return hosts + list_url_hosts(urls)
