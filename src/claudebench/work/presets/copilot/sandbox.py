"""What Copilot CLI needs in the sandbox of `claudebench work`.

It could also log in with GH_TOKEN, GITHUB_TOKEN or its stored login. All three can usually push, so they stay outside.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.agents.adapters.copilot.settings import AGENT
from claudebench.agents.setup.settings_files import user_folder
from claudebench.work.presets.sandbox.hosts import GITHUB_COPILOT, list_url_hosts
from claudebench.work.presets.sandbox.needs import (
    SandboxNeeds,
    find_paths,
    read_json,
    select_our_server,
    select_variables,
)
from claudebench.work.programs.sandbox.network.proxy import find_proxy, parse_proxy

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.setup.json_settings import Json

READABLE = "hooks skills agents instructions extensions installed-plugins"
KEYS = r"COPILOT_GITHUB_TOKEN|COPILOT_PROVIDER_\w+"
STATE = ("trustedFolders", "installedPlugins", "firstLaunchAt", "model")
QUIET_HOSTS = ("*.githubcopilot.com", "api.github.com")  # telemetry, and its list of releases
NO_TOKEN = (
    "the keyring, its stored login and GH_TOKEN stay outside, because it could push with them; "  # noqa: S105
    'set COPILOT_GITHUB_TOKEN to a fine-grained token that has only the permission "Copilot Requests"'
)


def find_needs(home: Path, _command: Sequence[str]) -> SandboxNeeds:
    """Return the files, variables and hosts of Copilot CLI."""
    folder = user_folder(AGENT, home)
    # Copilot unpacks its own code into its cache, so no run may leave anything there.
    caches = Path(os.environ.get("XDG_CACHE_HOME") or home / ".cache")
    cache = Path(os.environ.get("COPILOT_CACHE_HOME") or caches / "copilot")
    settings = read_json(folder / "settings.json")
    own_proxy = parse_proxy(str(settings.pop("proxyUrl", "")), os.environ.get("NO_PROXY", ""))
    servers = select_our_server(read_json(folder / "mcp-config.json"))
    state = {name: value for name, value in read_json(folder / "config.json").items() if name in STATE}
    keys = select_variables([KEYS])
    return SandboxNeeds(
        folders=[folder, cache],
        settings={
            folder / "settings.json": json.dumps(settings),
            folder / "mcp-config.json": json.dumps({"mcpServers": servers}),
        },
        state={folder / "config.json": json.dumps(state)},
        instructions=find_paths(folder, "*.md"),
        readable=[*find_paths(folder, READABLE), *find_paths(cache, "pkg/*/[0-9]*"), home / ".agents/skills"],
        hooks=[settings.get("hooks"), *map(read_json, find_paths(folder, "hooks/*.json"))],
        conversations=folder / "session-state",
        variables={**keys, "COPILOT_CACHE_HOME": str(cache), "COPILOT_AUTO_UPDATE": "false"},
        hosts=_list_hosts(settings),
        quiet_hosts=QUIET_HOSTS,
        proxy=find_proxy(os.environ) or own_proxy,
        login_problem="" if keys else NO_TOKEN,
    )


def _list_hosts(settings: Json) -> list[str]:
    """Return the host of the user's own provider, and GitHub's if Copilot has a token for it."""
    urls = [os.environ.get("COPILOT_PROVIDER_BASE_URL"), os.environ.get("COPILOT_API_URL"), settings.get("copilotUrl")]
    hosts = list_url_hosts(urls)
    if not os.environ.get("COPILOT_GITHUB_TOKEN"):
        return hosts
    site = os.environ.get("COPILOT_GH_HOST") or os.environ.get("GH_HOST") or "github.com"
    site = site.removeprefix("https://").rstrip("/")
    if site.endswith(".ghe.com"):  # GitHub Enterprise Cloud with data residency
        return [*hosts, f"api.{site}", f"copilot-api.{site}"]
    return [*hosts, *GITHUB_COPILOT]
