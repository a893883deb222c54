"""Adds the MCP server to the `config.toml` of Codex, and removes it.

Codex, formatters and people rewrite the entry: as a table, with dotted keys or inline, and with subtables anywhere in
the file. All other text stays. tomlkit is used only within an entry, since it deletes the comments that follow a table.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import tomli

from claudebench.agents.setup.json_settings import NAME, section

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.agents.setup.json_settings import Json

SERVERS = "mcp_servers"


def add_entry(text: str, entry: Json) -> str:
    """Return a text with the entry. Options and variables that the user or Codex has added to it stay.

    Raises:
        ValueError: the text is not valid TOML.
    """
    old = section(section(tomli.loads(text), SERVERS), NAME)
    if "command" not in old:
        text = remove_entry(text)
        old = {}
    variables = section(old, "env_vars", list)
    entry = entry | {"env_vars": variables + [name for name in entry["env_vars"] if name not in variables]}
    if old | entry == old:
        return text
    import tomlkit  # noqa: PLC0415 - takes 20 ms to import

    line = "\r\n" if "\r\n" in text else "\n"
    table = tomlkit.dumps({SERVERS: {NAME: entry}}).replace("\n", line)
    changed = (text.rstrip("\r\n") + line * 2 if text.strip() else "") + table
    with suppress(tomli.TOMLDecodeError):  # the entry exists, or the servers are an inline table
        return _checked(changed, text, entry)
    document: Any = tomlkit.parse(text)
    if old:
        document[SERVERS][NAME].update({key: value for key, value in entry.items() if old.get(key) != value})
    else:
        document[SERVERS][NAME] = entry
    return _checked(tomlkit.dumps(document), text, old | entry)


def remove_entry(text: str) -> str:
    """Return a text without the entry and its subtables. Lines with comments stay.

    Raises:
        ValueError: the text is not valid TOML.
    """
    if NAME not in section(tomli.loads(text), SERVERS):
        return text
    kept = ""
    header = ""
    for statement in _statements(text):
        is_header = statement.lstrip().startswith("[")
        header = statement if is_header else header
        found = tomli.loads(header if is_header else header + statement).get(SERVERS, {})
        if NAME not in found or not tomli.loads(statement):
            kept += statement
        elif len(found) > 1:
            import tomlkit  # noqa: PLC0415 - takes 20 ms to import

            inline: Any = tomlkit.parse(statement)
            del inline[SERVERS][NAME]
            kept += tomlkit.dumps(inline)
        elif header:
            kept = re.sub(r"(?m)^\r?\n\Z", "", kept)
    return _checked(kept, text, None)


def _statements(text: str) -> Iterator[str]:
    """Yield the lines of a valid text. A value on several lines counts as one."""
    statement = ""
    for line in re.findall(r".*\n|.+", text):
        statement += line
        with suppress(tomli.TOMLDecodeError):
            tomli.loads(statement)
            yield statement
            statement = ""


def _checked(changed: str, text: str, entry: Json | None) -> str:
    """Return the changed text, if it has this entry and otherwise the settings of `text`."""
    old, new = ({SERVERS: {}} | tomli.loads(each, parse_float=str) for each in (text, changed))
    old[SERVERS].pop(NAME, None)
    if (new[SERVERS].pop(NAME, {}).get("args"), new) != (entry and entry["args"], old):
        raise ValueError(f"{SERVERS} has an unusual form (write [{SERVERS}.NAME] for each entry)")
    return changed
