"""The addresses of OpenCode's model providers, from its settings and from its catalogue."""

from __future__ import annotations

import json
import os
import re
from typing import TYPE_CHECKING

from claudebench.agents.setup.json_settings import section
from claudebench.work.presets.sandbox.hosts import (
    CHATGPT_LOGIN,
    GITHUB_COPILOT,
    list_bedrock_hosts,
    list_url_hosts,
    list_vertex_hosts,
)
from claudebench.work.presets.sandbox.needs import read_text

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence
    from pathlib import Path

    from claudebench.agents.setup.json_settings import Json

CATALOGUE_URL = "https://models.opencode.ai"  # without it, OpenCode refuses a model that is newer than itself
PROVIDER_HOSTS = {
    "anthropic": ("api.anthropic.com",),
    "cerebras": ("api.cerebras.ai",),
    "cohere": ("api.cohere.com",),
    "deepinfra": ("api.deepinfra.com",),
    "deepseek": ("api.deepseek.com",),
    "github-copilot": GITHUB_COPILOT,
    "google": ("generativelanguage.googleapis.com",),
    "groq": ("api.groq.com",),
    "lmstudio": ("localhost:1234",),
    "mistral": ("api.mistral.ai",),
    "ollama": ("localhost:11434",),
    "openai": ("api.openai.com", *CHATGPT_LOGIN),
    "opencode": ("opencode.ai",),
    "opencode-go": ("opencode.ai",),
    "openrouter": ("openrouter.ai",),
    "perplexity": ("api.perplexity.ai",),
    "togetherai": ("api.together.xyz",),
    "venice": ("api.venice.ai",),
    "vercel": ("ai-gateway.vercel.sh",),
    "xai": ("api.x.ai", "auth.x.ai"),
}
"""The providers whose address is in OpenCode's code, and the usual ones: only version 1 has its catalogue in a file."""
_VARIABLE = re.compile(r"(?:\{env:|\$\{)(\w+)}")


def list_hosts(providers: Collection[str], configs: Sequence[Json], catalogue_file: Path) -> list[str]:
    """Return the hosts of the selected providers, and the address of each provider that the settings define."""
    definitions = json.dumps([section(config, name) for config in configs for name in ("provider", "providers")])
    urls: list[object] = [os.environ.get("OPENCODE_MODELS_URL") or CATALOGUE_URL]
    urls += _find_values(definitions, "baseURL|api|endpoint")
    catalogue = _read_catalogue(catalogue_file) if set(providers) - PROVIDER_HOSTS.keys() else {}
    hosts: list[str] = []
    for name in providers:
        hosts += _list_built_in_hosts(name, definitions)
        urls.append(_expand(str(section(catalogue, name).get("api", ""))))
        urls.append(os.environ.get(f"{name.upper()}_BASE_URL"))
    return hosts + list_url_hosts(urls)


def _list_built_in_hosts(provider: str, definitions: str) -> Sequence[str]:
    if provider == "amazon-bedrock":
        return list_bedrock_hosts(os.environ, _find_values(definitions, "region"))
    if provider.startswith("google-vertex"):
        return list_vertex_hosts(os.environ, _find_values(definitions, "location"))
    if provider == "azure":
        resources = [os.environ.get("AZURE_RESOURCE_NAME"), *_find_values(definitions, "resourceName")]
        return [f"{resource}.openai.azure.com" for resource in resources if resource]
    return PROVIDER_HOSTS.get(provider, ())


def _find_values(definitions: str, keys: str) -> list[str]:
    """Return the texts of some keys at any depth of a JSON text. The two versions nest them differently."""
    return [_expand(value) for value in re.findall(rf'"(?:{keys})": "([^"]+)"', definitions)]


def _expand(text: str) -> str:
    return _VARIABLE.sub(lambda variable: os.environ.get(variable[1], ""), text)


def _read_catalogue(file: Path) -> Json:
    try:
        catalogue = json.loads(read_text(file))
    except ValueError:  # it is missing, or OpenCode is writing it
        return {}
    return catalogue if isinstance(catalogue, dict) else {}
