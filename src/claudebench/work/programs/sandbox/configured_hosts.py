"""The registries and the proxy that the user has configured. A repository's own files add nothing."""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.work.programs.sandbox.network.destinations import entry_of_url
from claudebench.work.programs.sandbox.network.proxy import find_proxy, parse_proxy
from claudebench.work.programs.sandbox.policy import SandboxAccess

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

SYSTEM_FILES = ("/etc/pip.conf", "/etc/xdg/pip/pip.conf", "/etc/uv/uv.toml", "/etc/npmrc", "/etc/conda/.condarc")
REGISTRY_VARIABLE = re.compile(
    r"(PIP|UV|PDM|POETRY|CONDA|P?NPM_CONFIG|YARN|BUN|COREPACK|NVM|MISE|CARGO|RUSTUP|BUNDLE|GEM)_.+|GO(PROXY|SUMDB)",
    re.IGNORECASE,
)
REGISTRY_KEY = re.compile(
    r"""registr(y|ies)|index|mirror|channel|find.links|go(proxy|sumdb)|(?<![a-z])sources?\b|(^|[\s<{"])url\W*$""",
    re.IGNORECASE,
)
PROXY_KEY = re.compile(r"(?<!no)(?<!no[_-])(?<!go)proxy", re.IGNORECASE)
ADDRESS = re.compile(r"""(https?://|(?<=[\s="'])(?=[^\s="']+:\d+["']?\s*$))[^\s"'<>,|\]]+""")
"""A URL or, as in `proxy = ada:secret@proxy:3128`, an address at the end of a line."""
NOT_A_SETTING = re.compile(r"^\s*[#;].*|<!--(?s:.*?)-->|<settings\b[^>]*>", re.MULTILINE)
"""Comments, and the tag in which Maven's settings name their schemas."""


def find_configured_access(environment: Mapping[str, str], settings_texts: Iterable[str]) -> SandboxAccess:
    """Return the hosts and the proxy that the user's variables and the package managers' settings files name."""
    # `npm run` exports the settings of the repository's `.npmrc`.
    ignored = ("npm_config_",) if "npm_execpath" in environment else ()
    names = [name for name in environment if REGISTRY_VARIABLE.fullmatch(name) and not name.startswith(ignored)]
    texts = (*(f"{name}={environment[name]}" for name in names), *settings_texts, *_read_system_files())
    proxy = find_proxy(environment)
    entries = []
    for text in texts:
        for keys, address in _find_addresses(text):
            if PROXY_KEY.search(keys) and not REGISTRY_KEY.search(keys):  # as an entry, it would lead past the rules
                proxy = proxy or parse_proxy(address, environment.get("NO_PROXY", ""))
            elif REGISTRY_KEY.search(keys):
                entries.append(entry_of_url(address))
    return SandboxAccess(hosts=[entry for entry in dict.fromkeys(entries) if entry], proxy=proxy)


def _find_addresses(text: str) -> Iterator[tuple[str, str]]:
    """Yield each address of a file, after the keys that lead to it: of the line above an indented one, and its own."""
    outer_key = ""
    for line in NOT_A_SETTING.sub("", text).splitlines():
        own_key = ADDRESS.split(line, maxsplit=1)[0]
        is_nested = line.startswith((" ", "\t", "-"))
        if not is_nested:
            outer_key = own_key
        for address in ADDRESS.finditer(line):
            yield f"{outer_key} {own_key}" if is_nested else own_key, address[0]


def _read_system_files() -> Iterator[str]:
    for name in SYSTEM_FILES:
        with suppress(OSError):
            yield Path(name).read_text(errors="replace")
