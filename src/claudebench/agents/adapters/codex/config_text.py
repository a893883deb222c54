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
    """Return the TOML text with our MCP server's entry. Options and variables that the user or Codex added are kept.

    Raises:
        ValueError: the text is not valid TOML.
    """
    old_entry = section(section(tomli.loads(text), SERVERS), NAME)
    if "command" not in old_entry:
        text = remove_entry(text)
        old_entry = {}
    variables = section(old_entry, "env_vars", list)
    entry = entry | {"env_vars": variables + [name for name in entry["env_vars"] if name not in variables]}
    if old_entry | entry == old_entry:
        return text
    import tomlkit  # noqa: PLC0415 - takes 20 ms to import

    # First try to append a table, which leaves the existing text untouched.
    newline = "\r\n" if "\r\n" in text else "\n"
    table = tomlkit.dumps({SERVERS: {NAME: entry}}).replace("\n", newline)
    prefix = text.rstrip("\r\n") + newline * 2 if text.strip() else ""
    with suppress(tomli.TOMLDecodeError):
        return _checked(prefix + table, text, entry)
    # The entry exists already, or the servers are an inline table: edit the document instead.
    document: Any = tomlkit.parse(text)
    if old_entry:
        document[SERVERS][NAME].update({key: value for key, value in entry.items() if old_entry.get(key) != value})
    else:
        document[SERVERS][NAME] = entry
    return _checked(tomlkit.dumps(document), text, old_entry | entry)


def remove_entry(text: str) -> str:
    """Return the TOML text without our MCP server's entry and its subtables. Comment lines are kept.

    Raises:
        ValueError: the text is not valid TOML.
    """
    if NAME not in section(tomli.loads(text), SERVERS):
        return text
    output = ""
    header = ""
    for statement in _statements(text):
        is_header = statement.lstrip().startswith("[")
        if is_header:
            header = statement
        # Parsing the statement below its table's header shows which servers it belongs to.
        servers = tomli.loads(header if is_header else header + statement).get(SERVERS, {})
        is_blank_or_comment = not tomli.loads(statement)
        if NAME not in servers or is_blank_or_comment:
            output += statement
        elif len(servers) > 1:  # an inline table that also has other servers
            import tomlkit  # noqa: PLC0415 - takes 20 ms to import

            inline: Any = tomlkit.parse(statement)
            del inline[SERVERS][NAME]
            output += tomlkit.dumps(inline)
        elif header:  # drop the statement, and the blank line before it
            output = re.sub(r"(?m)^\r?\n\Z", "", output)
    return _checked(output, text, entry=None)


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
    """Return `changed` after verifying that it differs from `text` only in our entry, which None means is removed."""
    old = {SERVERS: {}} | tomli.loads(text, parse_float=str)
    new = {SERVERS: {}} | tomli.loads(changed, parse_float=str)
    old[SERVERS].pop(NAME, None)
    written_entry = new[SERVERS].pop(NAME, {})
    expected_args = entry["args"] if entry else None
    if written_entry.get("args") != expected_args or new != old:
        raise ValueError(f"{SERVERS} has an unusual form (write [{SERVERS}.NAME] for each entry)")
    return changed
