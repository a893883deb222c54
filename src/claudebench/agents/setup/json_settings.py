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
        found = json.loads(strict) if strict.strip() else {}
    except json.JSONDecodeError as error:
        refused = " or ".join(["comments"] * (not comments) + ["trailing commas"] * (not commas))
        hint = refused and f" (the agent accepts no {refused})"
        raise ValueError(f"line {error.lineno} is not valid JSON{hint}") from error
    if not isinstance(found, dict):
        raise ValueError("the file does not contain a JSON object")  # noqa: TRY004 - the text is wrong, not its type
    return found


def section(settings: Json, name: str, type_: type = dict) -> Any:
    """Return a part of the settings, empty if it is missing.

    Raises:
        ValueError: it has another type.
    """
    found = settings.get(name, type_())
    if not isinstance(found, type_):
        raise ValueError(f"{name!r} has an invalid value")  # noqa: TRY004 - the text is wrong, not its type
    return found


def with_section(settings: Json, name: str, value: Any) -> Json:
    """Return settings with another value of one part, or without the part if the value is empty."""
    if settings.get(name) == value:
        return settings
    changed = {**settings, name: value}
    if not value:
        del changed[name]
    return changed


def add_entry(settings: Json, part: str, entry: Json) -> Json:
    """Return settings with the MCP server in one part, such as `mcpServers`. Options that the user has added stay."""
    entries = section(settings, part)
    old = section(entries, NAME)
    return {**settings, part: {**entries, NAME: {**old, **entry} if "command" in old else entry}}


def remove_all(text: str) -> str:
    """Return a JSON text without the hooks and the MCP server of claudebench, even if the agent cannot read it."""
    settings = remove_hooks(read_object(text, comments=True, commas=True))
    if NAME in (servers := section(settings, "mcpServers")):
        settings = with_section(settings, "mcpServers", _without_name(servers))
    return update(text, settings)


def remove_server(text: str) -> str:
    """Return a file of MCP servers without that of claudebench. Agents reject such a file without `mcpServers`."""
    settings = read_object(text, comments=True, commas=True)
    if "mcpServers" not in settings:  # Copilot also reads a file with nothing but the servers
        return update(text, _without_name(settings))
    return update(text, settings | {"mcpServers": _without_name(section(settings, "mcpServers"))})


def _without_name(entries: Json) -> Json:
    return {name: each for name, each in entries.items() if name != NAME}


def add_hooks(settings: Json, wanted: HookGroups, data_dir: str = "") -> Json:
    """Return settings with the wanted groups, which replace all earlier hooks of claudebench."""
    hooks = section(settings, "hooks")
    changed = dict(hooks)
    for event in dict.fromkeys([*_events(hooks), *wanted]):
        groups = section(hooks, event, list)
        ours = [group for group in groups if any(map(is_ours, _hooks_of(group)))]
        is_current = ours == wanted.get(event, [])
        at = groups.index(ours[0]) if ours else len(groups)  # Codex trusts the user's hooks by their positions
        changed[event] = groups if is_current else groups[:at] + wanted.get(event, []) + _without_ours(groups[at:])
    return _with_hooks(settings, _without_emptied(changed, hooks), data_dir and data_dir + _OUR_TOKEN)


def remove_hooks(settings: Json) -> Json:
    """Return settings without the hooks of claudebench."""
    hooks = section(settings, "hooks")
    changed = hooks | {event: _without_ours(hooks[event]) for event in _events(hooks)}
    return _with_hooks(settings, _without_emptied(changed, hooks))


def _with_hooks(settings: Json, hooks: HookGroups, token: str = "") -> Json:
    """Let http hooks pass the sandbox of Claude Code. Commands can then reach the server too, so hide its token."""
    changed = with_section(settings, "hooks", hooks)
    urls = (urlsplit(find_hook_url(each)) for each in (settings, changed))
    former, server = (url.netloc + ("" if url.port else _DEFAULT_PORTS.get(url.scheme, "")) for url in urls)
    if not former and not server:
        return changed
    sandbox = section(settings, "sandbox")
    for part, name, entry in (("network", "allowedDomains", server), ("filesystem", "denyRead", token)):
        found = section(section(sandbox, part), name, list)
        kept = [each for each in found if each == entry or not (each == former or str(each).endswith(_OUR_TOKEN))]
        entries = [*kept, entry] if entry and entry not in kept else kept
        sandbox = with_section(sandbox, part, with_section(section(sandbox, part), name, entries))
    return with_section(changed, "sandbox", sandbox)


def our_entries(settings: Json, *switches: str) -> Json:
    """Return the hooks and the MCP server of claudebench in settings, and those of `switches` that they have."""
    ours = {name: settings[name] for name in switches if name in settings}
    servers = {name: each for name, each in section(settings, "mcpServers").items() if name == NAME}
    return with_section(with_section(ours, "hooks", _our_groups(settings)), "mcpServers", servers)


def find_hook_url(settings: Json) -> str:
    """Return the URL of the first hook of claudebench that replaces or is an http hook, or ''."""
    hooks = (hook for groups in _our_groups(settings).values() for group in groups for hook in group["hooks"])
    urls = (hook.get("url") or find_remote_url(str(hook.get("command"))) for hook in hooks)
    return next((str(url) for url in urls if url), "")


def find_remote_url(command: str) -> str:
    """Return the URL to which a command hook of Claude Code sends events, if that is on another machine, or ''."""
    found = _CLAUDE_COMMAND.search(command)
    return f"{found[1]}/hooks/claude-code" if found and not is_local(found[1]) else ""


def _our_groups(settings: Json) -> HookGroups:
    hooks = section(settings, "hooks")
    found = HookGroups()
    for event in _events(hooks):
        for group in hooks[event]:
            if ours := list(filter(is_ours, _hooks_of(group))):
                found.setdefault(event, []).append({**group, "hooks": ours})
    return found


def is_ours(hook: Json) -> bool:
    """Whether `claudebench init` has written a hook. Hooks that a user has written by hand have no `by`."""
    command = str(hook.get("command", ""))
    url = str(hook.get("url", ""))
    return bool(_OUR_URL.search(url + command)) or bool(_OUR_COMMAND.search(command)) or hook.get("server") == NAME


def _events(hooks: Json) -> list[str]:
    """Return the names of the lists. Gemini also has switches among its hooks."""
    return [event for event, groups in hooks.items() if isinstance(groups, list)]


def _without_emptied(changed: HookGroups, hooks: HookGroups) -> HookGroups:
    """Return the events that have groups, or had none before."""
    return {event: groups for event, groups in changed.items() if groups or groups == hooks.get(event)}


def _without_ours(groups: list[Json]) -> list[Json]:
    """Return the groups without the hooks of claudebench, and without the groups that have no other."""
    kept = []
    for group in groups:
        hooks = _hooks_of(group)
        others = [hook for hook in hooks if not is_ours(hook)]
        if len(others) == len(hooks):
            kept.append(group)
        elif others:
            kept.append({**group, "hooks": others})
    return kept


def _hooks_of(group: Any) -> list[Json]:
    hooks = group.get("hooks") if isinstance(group, dict) else None
    return [each for each in hooks if isinstance(each, dict)] if isinstance(hooks, list) else []
