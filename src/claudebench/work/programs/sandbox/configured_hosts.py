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
WEB_URL = re.compile(r"""https?://[^\s"'<>,|\]]+""")
PROXY_SETTING = re.compile(
    r"""\W*([\w.-]+[_.-])?(https?[_-]?)?proxy["']?[\s=:]+["']?(?P<url>[^\s"']+)""", re.IGNORECASE
)
NOT_A_SETTING = re.compile(r"^\s*[#;].*|<!--(?s:.*?)-->|<settings\b[^>]*>", re.MULTILINE)
"""Comments, and the tag in which Maven's settings name their schemas."""


def find_configured_access(environment: Mapping[str, str], settings_texts: Iterable[str]) -> SandboxAccess:
    """Return the hosts and the proxy that the user's variables and the package managers' settings files name."""
    lines = [f"{name}={value}" for name, value in environment.items() if REGISTRY_VARIABLE.fullmatch(name)]
    for text in (*settings_texts, *_read_system_files()):
        lines += NOT_A_SETTING.sub("", text).splitlines()
    proxy = find_proxy(environment)
    entries: list[str] = []
    for line in lines:
        if setting := PROXY_SETTING.match(line):  # as an entry, it would lead past the rules
            if ":" in setting["url"] and not re.search("no[_-]?proxy", line, re.IGNORECASE):
                proxy = proxy or parse_proxy(setting["url"], environment.get("NO_PROXY", ""))
        else:
            entries += map(entry_of_url, WEB_URL.findall(line))
    return SandboxAccess(hosts=[entry for entry in dict.fromkeys(entries) if entry], proxy=proxy)


def _read_system_files() -> Iterator[str]:
    for name in SYSTEM_FILES:
        with suppress(OSError):
            yield Path(name).read_text(errors="replace")
