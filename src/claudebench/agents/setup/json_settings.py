"""Adds hooks and other entries to JSON settings, and removes them.

Claude Code, Codex and Gemini use the same structure for hooks:
`{"hooks": {EVENT: [{"matcher": ..., "hooks": [HOOK, ...]}, ...]}}`.
"""

from __future__ import annotations

import json
import re
from typing import Any
from urllib.parse import urlsplit

from claudebench.agents.programs.light_http import is_local
from claudebench.agents.setup.json_text import to_strict, update

Json = dict[str, Any]
HookGroups = dict[str, list[Json]]
NAME = "claudebench"
"""The name of the MCP server in all settings."""
_DEFAULT_PORTS = {"http": ":80", "https": ":443"}  # a host alone would allow all its ports
_OUR_TOKEN = "/./token"  # noqa: S105 - the end of a path, in which the dot marks an entry as ours
_OUR_URL = re.compile(r"/hooks/[a-z-]+\?by=")
_OUR_COMMAND = re.compile(r"claudebench[./]agents[./]programs[./](hook_command|wake_hook)\b|(^|\|\| )claudebench hook ")
_CLAUDE_COMMAND = re.compile(r"[./]programs[./]hook_command\b.* --agent claude-code --url '?(https?://[^\s']+)")


def read_object(text: str, *, comments: bool = False, commas: bool = False) -> Json:
    """Return the object in a JSON text; an empty text is an empty object.

    Allow `comments` and trailing `commas` only if the agent does: it ignores entries in a file that it cannot read.

    Raises:
        ValueError: the text is something else.
    """
    strict = to_strict(text, comments=comments, commas=commas)
    try:
        settings = json.loads(strict) if strict.strip() else {}
    except json.JSONDecodeError as error:
        unsupported = []
        if not comments:
            unsupported.append("comments")
        if not commas:
            unsupported.append("trailing commas")
        hint = f" (the agent accepts no {' or '.join(unsupported)})" if unsupported else ""
        raise ValueError(f"line {error.lineno} is not valid JSON{hint}") from error
    if not isinstance(settings, dict):
        raise ValueError("the file does not contain a JSON object")  # noqa: TRY004 - the text is wrong, not its type
    return settings


def section(settings: Json, name: str, type_: type = dict) -> Any:
    """Return a part of the settings, empty if it is missing.

    Raises:
        ValueError: it has another type.
    """
    value = settings.get(name, type_())
    if not isinstance(value, type_):
        raise ValueError(f"{name!r} has an invalid value")  # noqa: TRY004 - the text is wrong, not its type
    return value


def with_section(settings: Json, name: str, value: Any) -> Json:
    """Return the settings with `name` set to `value`. A section that becomes empty is removed."""
    if settings.get(name) == value:
        return settings
    changed = {**settings, name: value}
    if not value:
        del changed[name]
    return changed


def add_entry(settings: Json, part: str, entry: Json) -> Json:
    """Return settings with the MCP server in one part, such as `mcpServers`. Options that the user has added stay."""
    entries = section(settings, part)
    old_entry = section(entries, NAME)
    if "command" in old_entry:
        entry = {**old_entry, **entry}
    return {**settings, part: {**entries, NAME: entry}}


def remove_all(text: str) -> str:
    """Return a JSON text without the hooks and the MCP server of claudebench, even if the agent cannot read it."""
    settings = remove_hooks(read_object(text, comments=True, commas=True))
    servers = section(settings, "mcpServers")
    if NAME in servers:
        settings = with_section(settings, "mcpServers", _without_our_server(servers))
    return update(text, settings)


def remove_server(text: str) -> str:
    """Remove our entry from a file of MCP servers. An empty `mcpServers` stays, because agents require the key."""
    settings = read_object(text, comments=True, commas=True)
    if "mcpServers" not in settings:  # Copilot also reads a file with nothing but the servers
        return update(text, _without_our_server(settings))
    return update(text, settings | {"mcpServers": _without_our_server(section(settings, "mcpServers"))})


def _without_our_server(entries: Json) -> Json:
    return {name: entry for name, entry in entries.items() if name != NAME}


def add_hooks(settings: Json, wanted: HookGroups, data_dir: str = "") -> Json:
    """Return the settings with our hooks replaced by the `wanted` groups.

    With `data_dir`, Claude Code's sandbox is also denied access to the token in that folder.
    """
    hooks = section(settings, "hooks")
    changed = dict(hooks)
    for event in dict.fromkeys([*_events(hooks), *wanted]):
        groups = section(hooks, event, list)
        our_groups = [group for group in groups if any(map(is_ours, _hooks_of(group)))]
        wanted_groups = wanted.get(event, [])
        if our_groups == wanted_groups:
            changed[event] = groups
            continue
        # Replace our groups in place, because Codex trusts the user's hooks by their positions.
        position = groups.index(our_groups[0]) if our_groups else len(groups)
        changed[event] = groups[:position] + wanted_groups + _without_ours(groups[position:])
    token_path = data_dir + _OUR_TOKEN if data_dir else ""
    return _with_hooks(settings, _without_emptied(changed, hooks), token_path)


def remove_hooks(settings: Json) -> Json:
    """Return settings without the hooks of claudebench."""
    hooks = section(settings, "hooks")
    changed = hooks | {event: _without_ours(hooks[event]) for event in _events(hooks)}
    return _with_hooks(settings, _without_emptied(changed, hooks))


def _with_hooks(settings: Json, hooks: HookGroups, token_path: str = "") -> Json:
    """Return the settings with these hooks, and with the rules that they need in Claude Code's sandbox.

    The sandbox must let http hooks reach the server. Commands can then reach it too, so they must not read its token.
    """
    changed = with_section(settings, "hooks", hooks)
    old_server = _hook_server(settings)
    new_server = _hook_server(changed)
    if not old_server and not new_server:
        return changed
    sandbox = section(settings, "sandbox")
    for part, name, wanted in (("network", "allowedDomains", new_server), ("filesystem", "denyRead", token_path)):
        rules = section(sandbox, part)
        entries = _replace_sandbox_entry(section(rules, name, list), wanted, old_server)
        sandbox = with_section(sandbox, part, with_section(rules, name, entries))
    return with_section(changed, "sandbox", sandbox)


def _hook_server(settings: Json) -> str:
    """Return the `host:port` in the URL of our hooks, or '' if they have no URL."""
    url = urlsplit(find_hook_url(settings))
    if url.port:
        return url.netloc
    return url.netloc + _DEFAULT_PORTS.get(url.scheme, "")


def _replace_sandbox_entry(entries: list[Any], wanted: str, old_server: str) -> list[Any]:
    """Return a sandbox list without our outdated entries, and with `wanted` unless that is ''."""
    new_entries = []
    for entry in entries:
        is_our_entry = entry == old_server or str(entry).endswith(_OUR_TOKEN)
        if entry == wanted or not is_our_entry:
            new_entries.append(entry)
    if wanted and wanted not in new_entries:
        new_entries.append(wanted)
    return new_entries


def our_entries(settings: Json, *switches: str) -> Json:
    """Return the settings reduced to our hooks, our MCP server, and the top-level keys named in `switches`."""
    reduced = {name: settings[name] for name in switches if name in settings}
    servers = {name: server for name, server in section(settings, "mcpServers").items() if name == NAME}
    reduced = with_section(reduced, "hooks", _our_groups(settings))
    return with_section(reduced, "mcpServers", servers)


def find_hook_url(settings: Json) -> str:
    """Return the URL of our first http hook, or of a command hook that calls a remote server, or ''."""
    for groups in _our_groups(settings).values():
        for group in groups:
            for hook in group["hooks"]:
                url = hook.get("url") or find_remote_url(str(hook.get("command")))
                if url:
                    return str(url)
    return ""


def find_remote_url(command: str) -> str:
    """Return the URL to which a command hook of Claude Code sends events, if that is on another machine, or ''."""
    match = _CLAUDE_COMMAND.search(command)
    return f"{match[1]}/hooks/claude-code" if match and not is_local(match[1]) else ""


def _our_groups(settings: Json) -> HookGroups:
    """Return the hook groups of each event, reduced to our own hooks."""
    hooks = section(settings, "hooks")
    groups_by_event = HookGroups()
    for event in _events(hooks):
        for group in hooks[event]:
            if our_hooks := list(filter(is_ours, _hooks_of(group))):
                groups_by_event.setdefault(event, []).append({**group, "hooks": our_hooks})
    return groups_by_event


def is_ours(hook: Json) -> bool:
    """Whether `claudebench init` wrote a hook: it runs our program, calls our MCP server, or has `?by=` in its URL."""
    command = str(hook.get("command", ""))
    url = str(hook.get("url", ""))
    return bool(_OUR_URL.search(url + command)) or bool(_OUR_COMMAND.search(command)) or hook.get("server") == NAME


def _events(hooks: Json) -> list[str]:
    """Return the event names in a `hooks` section. Gemini also keeps switches there, which are not lists."""
    return [event for event, groups in hooks.items() if isinstance(groups, list)]


def _without_emptied(changed: HookGroups, hooks: HookGroups) -> HookGroups:
    """Return `changed` without the events that it has emptied. Events that were empty in `hooks` already stay."""
    return {event: groups for event, groups in changed.items() if groups or groups == hooks.get(event)}


def _without_ours(groups: list[Json]) -> list[Json]:
    """Return the groups without our hooks. A group that had only our hooks is dropped."""
    remaining = []
    for group in groups:
        hooks = _hooks_of(group)
        others = [hook for hook in hooks if not is_ours(hook)]
        if len(others) == len(hooks):
            remaining.append(group)
        elif others:
            remaining.append({**group, "hooks": others})
    return remaining


def _hooks_of(group: Any) -> list[Json]:
    hooks = group.get("hooks") if isinstance(group, dict) else None
    return [hook for hook in hooks if isinstance(hook, dict)] if isinstance(hooks, list) else []
