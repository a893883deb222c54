"""What Claude Code needs in the sandbox of `claudebench work`."""

from __future__ import annotations

import json
import os
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.agents.adapters.claude_code.settings import AGENT, START_TIMEOUT_S, user_servers, user_settings
from claudebench.agents.adapters.claude_code.settings_check import HOOK_PATH, MANAGED_SETTINGS
from claudebench.agents.setup.json_settings import is_ours, section
from claudebench.agents.setup.server_link import ServerLink
from claudebench.agents.setup.settings_files import user_folder
from claudebench.work.presets.sandbox.hosts import (
    GOOGLE_METADATA,
    list_bedrock_hosts,
    list_url_hosts,
    list_vertex_hosts,
)
from claudebench.work.presets.sandbox.needs import (
    AWS_KEYS,
    GOOGLE_KEY_FILE,
    LoginFile,
    SandboxNeeds,
    find_paths,
    is_switched_on,
    read_json,
    select_our_server,
    select_variables,
)
from claudebench.work.programs.sandbox.network.proxy import find_proxy
from claudebench.work.programs.sandbox.variables import drop_secrets

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from claudebench.agents.setup.json_settings import Json
    from claudebench.work.programs.sandbox.admission import FileAdmission

READABLE = (
    "rules skills commands agents hooks scripts output-styles keybindings.json "
    "plugins/*.json plugins/cache plugins/marketplaces"
)
KEYS = r"ANTHROPIC_(API_KEY|AUTH_TOKEN|CUSTOM_HEADERS|BASE_URL)|CLAUDE_CODE_(OAUTH_TOKEN|CLIENT_KEY\w*)"
PROVIDER_KEYS = {
    "CLAUDE_CODE_USE_BEDROCK": AWS_KEYS,
    "CLAUDE_CODE_USE_VERTEX": GOOGLE_KEY_FILE,
    "CLAUDE_CODE_USE_FOUNDRY": r"ANTHROPIC_FOUNDRY_\w+",
}
ACCOUNT_STATE = ("oauthAccount", "primaryApiKey", "customApiKeyResponses", "userID", "theme")
TRUSTED = "hasTrustDialogAccepted"
LOGIN_FOLDER = "CLAUDE_SECURESTORAGE_CONFIG_DIR"
API_HOST = "api.anthropic.com"
LOGIN_HOSTS = ("platform.claude.com", API_HOST)
FOUNDRY_LOGIN_HOST = "login.microsoftonline.com"
QUIET_HOSTS = (
    *LOGIN_HOSTS,
    "mcp-proxy.anthropic.com",  # the connectors of a subscription
    "downloads.claude.ai",  # updates and the catalogue of plugins
    "http-intake.logs.us5.datadoghq.com",
    "browser-intake-us5-datadoghq.com",
    GOOGLE_METADATA,
)


def find_needs(home: Path, _command: Sequence[str]) -> SandboxNeeds:
    """Return the files, variables and hosts of Claude Code."""
    folder = user_folder(AGENT, home)
    files = filter(Path.is_file, (user_settings(home), Path(MANAGED_SETTINGS["linux"])))
    settings_by_file = {file: read_json(file) for file in files}
    environment = dict(os.environ)
    for settings in settings_by_file.values():
        environment |= section(settings, "env")
    keys = [KEYS, *(names for switch, names in PROVIDER_KEYS.items() if is_switched_on(environment.get(switch)))]
    own_settings = settings_by_file.get(user_settings(home), {})
    login = Path(os.environ.get(LOGIN_FOLDER) or folder, ".credentials.json")
    return SandboxNeeds(
        folders=[folder],
        settings={file: _adapt_settings(settings, keys) for file, settings in settings_by_file.items()},
        find_local_settings=partial(_find_local_settings, keys=keys),
        state={folder / ".claude.json": _select_state(read_json(user_servers(home)))},
        instructions=find_paths(folder, "CLAUDE.md rules/*.md"),
        readable=find_paths(folder, READABLE),
        hooks=[own_settings.get(name) for name in ("hooks", "apiKeyHelper", "statusLine")],
        conversations=folder / "projects",
        login=LoginFile(login, part="claudeAiOauth", folder_variable=LOGIN_FOLDER),
        # CLAUDE_CONFIG_DIR also moves `.claude.json` from the home into the folder.
        variables={**select_variables(keys, environment), "CLAUDE_CONFIG_DIR": str(folder), "DISABLE_AUTOUPDATER": "1"},
        hosts=[*_list_model_hosts(environment), *(LOGIN_HOSTS if login.is_file() else ())],
        quiet_hosts=QUIET_HOSTS,
        proxy=find_proxy(environment),
    )


def _list_model_hosts(environment: Mapping[str, str]) -> list[str]:
    """Return the hosts of the selected cloud and of the configured gateways, or else Anthropic's."""
    hosts = list_url_hosts(select_variables([r"ANTHROPIC_\w*BASE_URL"], environment).values())
    if any(is_switched_on(environment.get(f"CLAUDE_CODE_USE_{name}")) for name in ("BEDROCK", "MANTLE")):
        hosts += list_bedrock_hosts(environment)
    elif is_switched_on(environment.get("CLAUDE_CODE_USE_VERTEX")):
        hosts += list_vertex_hosts(environment)
    elif is_switched_on(environment.get("CLAUDE_CODE_USE_FOUNDRY")):
        hosts.append(FOUNDRY_LOGIN_HOST)
        if resource := environment.get("ANTHROPIC_FOUNDRY_RESOURCE"):
            hosts.append(f"{resource}.services.ai.azure.com")
    elif not environment.get("ANTHROPIC_BASE_URL"):
        hosts.append(API_HOST)
    return hosts


def _find_local_settings(checkout: Path, admission: FileAdmission, keys: Sequence[str]) -> dict[Path, str]:
    """Return the user's settings for one repository, such as permission rules. They apply in all its worktrees."""
    file = checkout / ".claude/settings.local.json"
    admitted = admission.admit(file)
    return {file: _adapt_settings(read_json(admitted.real), keys)} if admitted else {}


def _adapt_settings(settings: Json, keys: Sequence[str]) -> str:
    """Return the text of a settings file without our token, and without the secrets of other programs."""
    for group in chain.from_iterable(section(settings, "hooks").values()):
        group["hooks"] = [_to_command(hook) if is_ours(hook) and "url" in hook else hook for hook in group["hooks"]]
    variables = section(settings, "env")
    return json.dumps(settings | {"env": drop_secrets(variables, kept=select_variables(keys, variables))})


def _to_command(hook: Json) -> Json:
    """Convert one of our http hooks into a command, which sends the task token and the transcript's token counts."""
    link = ServerLink(hook["url"].partition(HOOK_PATH)[0])
    wait_s = int(section(hook, "headers").get("claudebench-wait", 0))
    command = {"type": "command", "command": link.hook_line(AGENT, wait_s), "timeout": wait_s + START_TIMEOUT_S}
    if "onFailure" in hook:
        command["onFailure"] = hook["onFailure"]
    return command


def _select_state(state: Json) -> str:
    """Return the text of `.claude.json` with the account and the answered dialogs, but nothing about other work."""
    selected = {name: value for name, value in state.items() if name in ACCOUNT_STATE or isinstance(value, int)}
    trusted = {path: {TRUSTED: True} for path, project in section(state, "projects").items() if project.get(TRUSTED)}
    return json.dumps({**selected, "projects": trusted, "mcpServers": select_our_server(state)})
