"""Generate docs/reference/*.md, monitoring/, measured figures and the methods of the Python client from the code.

With `--check`, write nothing and exit with 1 if a file is outdated. Each page has one function, listed in `PAGES`;
`client_code.py` generates the methods, and `measurements.py` the figures of the benchmarks.
`included_examples.py` copies the programs in examples/ into the guides.
"""

from __future__ import annotations

import ast
import inspect
import re
import runpy
import sys
from collections import Counter
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Union, get_args

import msgspec
from click import Context

from claudebench import errors
from claudebench.agents.adapters.claude_code import adapter as claude_code
from claudebench.agents.adapters.gemini import adapter as gemini
from claudebench.agents.guard.conditions.rule_tables import CallMatch, Classes, CommandMatch, FileMatch
from claudebench.agents.guard.rules.exceptions import RuleException
from claudebench.agents.guard.rules.rule import Rule
from claudebench.agents.guard.rules.rule_file import FileSettings, HookSwitch, Override, read_shipped_rules
from claudebench.agents.guard.rules.rule_layers import pack_description, pack_names, shipped_examples
from claudebench.agents.protocol.adapter import HookSender
from claudebench.base.identity import ROLES, Identity
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.base.settings import FIELDS, INTERNAL_NAMES, PREFIX
from claudebench.cli.main import app as command_line
from claudebench.cli.output.errors import EXIT_CODES, FAILED, UNREACHABLE, USAGE
from claudebench.cli.parsing.options import NO_WRAP, PROGRAM_NAME
from claudebench.core.domains.apps.lua_check import KEY_COUNTS, LIBRARY_PARTS
from claudebench.core.domains.apps.store import SCRIPTS_MAX
from claudebench.core.domains.system.strategies import CLAIMED_SHARES
from claudebench.core.patterns.label import Consistency, Pattern
from claudebench.core.resilience.policy import Policy, RateLimit
from claudebench.core.rpc.command import BATCH_MAX
from claudebench.core.rpc.envelope import VALUES_MAX
from claudebench.core.store.keys import KEYS
from claudebench.core.store.script import LuaSource
from claudebench.server.app import CATALOGUE, COMMANDS, SCRIPTS
from claudebench.server.health.derived_views import RECORD_VIEWS, VIEWS
from claudebench.server.metrics.alerts import ALERTS, rule_file
from claudebench.server.metrics.catalogue import CATALOGUE as METRICS
from claudebench.server.metrics.grafana import dashboard
from claudebench.server.transports import messages as wire_frames
from claudebench.server.transports import sse
from claudebench.server.transports.hooks import ADAPTERS
from claudebench.work.presets.unattended import PRESETS

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from claudebench.core.log.event import EventType
    from claudebench.core.rpc.command import CommandSpec
    from claudebench.core.store.script import LuaScript
    from claudebench.server.metrics.alerts import Alert

ROOT = Path(__file__).parent.parent
SOURCE = ROOT / "src" / "claudebench"
TARGET = ROOT / "docs" / "reference"
MONITORING = ROOT / "monitoring"
NOTE = "<!-- Generated from the code by `python scripts/reference.py`. Do not edit. -->"
BOUNDS = (
    ("", "minimum", "maximum"),
    (" characters", "minLength", "maxLength"),
    (" entries", "minItems", "maxItems"),
)
APP_SCRIPTS = (
    f"An app can have up to {SCRIPTS_MAX} scripts. They can use the parts "
    f"{', '.join(f'`{part}`' for part in LIBRARY_PARTS)}, the flag `allow-oom` and the Redis commands below. Each key "
    f"must be one of the app's own, written as `k_<name>`.\n\n{' '.join(sorted(KEY_COUNTS))}"
)
DEFAULT_PATHS = {
    "data_dir": "the user's data folder (`~/.local/share/claudebench` on Linux)",
    "rules_file": "in the user's configuration folder (`~/.config/claudebench/rules.toml` on Linux)",
}
AGENT_EVENTS = {
    "claude-code": "PreToolUse PreSkillShellCommand PermissionRequest PostToolUse PostToolUseFailure TaskCompleted "
    "UserPromptSubmit SessionStart SessionEnd SubagentStop Stop ConfigChange FileChanged",
    "codex": "PreToolUse PermissionRequest PostToolUse UserPromptSubmit SessionStart SessionEnd SubagentStop Stop",
    "gemini": "BeforeTool AfterTool BeforeAgent SessionStart SessionEnd AfterAgent",
    "opencode": "PreToolUse PermissionRequest PostToolUse UserPromptSubmit SessionStart SessionEnd SubagentStop",
    "opencode 2": "PreToolUse PermissionRequest PostToolUse UserPromptSubmit SessionStart SessionEnd SubagentStop Stop",
    "copilot": "PreToolUse PostToolUse PostToolUseFailure UserPromptSubmit SessionStart SessionEnd SubagentStop Stop",
}
"""The events that each agent sends and the server uses. A version follows the name after a space."""
ABOUT_VERSIONS = (
    "Hooks, presets, token counts and budgets are tested with these versions and with the newest ones. `init`, "
    "`doctor` and `work` print a warning for an older agent. "
    "See [what older versions lack](agent-setup.md#older-versions)."
)
QUESTIONS = {
    (True, True): "yes",
    (False, True): "in a terminal",
    (False, False): "no",
}
"""Whether an agent can ask, always and in a terminal."""
EXIT_MEANINGS = {0: "success", FAILED: "failure", USAGE: "invalid usage or setting", UNREACHABLE: "no server answers"}
LIMITS = (
    "`claudebench server limit list` shows a workspace's rate limits, and `claudebench server limit set` changes "
    "them. Hooks and the commands that renew or finish tasks are unlimited, because refusing them would interrupt "
    "work. See [Rate limits and circuits](../how-to/limits.md)."
)
SHARES = (
    "These tables show how many commands use each pattern and consistency level, next to the shares claimed in the "
    "[2025 assessment](../assessment.md)."
)
SHARED_RULES = (
    "These rules apply only while another agent is working in the same checkout. `shared-stash` and `shared-refs` "
    "also apply if the other agent is in a different worktree of the same repository."
)
CALLERS = {
    "no token": ("another user, or a client on another machine or behind a proxy", None),
    "hook token": ("the owner's agents, using the `hook-token` file; valid only for hooks and MCP", Identity()),
    "task token": (
        "a program run by a worker; valid only for [its task](sandbox.md#the-task-token)",
        Identity(task="t-1"),
    ),
    "viewer": ("a member with the role `viewer`, and their agents", Identity("viewer", "ada")),
    "agent": ("a member's agent or worker, or the owner's processes that send no token", Identity("agent", "ada")),
    "phone": ("a browser that has signed in with `claudebench open --phone`", Identity("operator", is_phone=True)),
    "member": ("a user with the role `member`", Identity("member", "ada")),
    "operator": ("the owner with the operator token, or a user with the role `operator`", Identity("operator")),
}
"""The kinds of callers. `tests/integration/core/members/test_rights_table.py` needs a client for each."""
OTHER_REQUESTS = (
    "Reading events, event streams, dashboard pages and `/metrics` needs the `read` right. A caller that is "
    "restricted to certain workspaces cannot read `/metrics`.\n\n"
    "A browser has the rights of the token that it signed in with. Signing in gives the browser a cookie and a "
    "session key, which only the dashboard's pages can read. A request with the cookie alone gets at most an agent's "
    "rights."
)
INTERNAL = "**Internal.** Any version can change or remove it."
SHARED_BY = 10  # commands that must have an option before it is listed once for all of them
_LUA_EMIT = re.compile(r"\bemit(?:_paths)?\(([^,]*),")
_LUA_TEXT = re.compile(r"'([^']+)'")
_EVENT_NAME = re.compile(r"[a-z_]+(\.[a-z_]+)+")
_EMITTERS = frozenset(
    {
        "append",
        "append_once",
        "_append",
        "_describe_change",
        "emit",
        "send",
        "_drop_report",
        "_command_event",
        "_emit_event",
    }
)


# -- Markdown


def _page(title: str, introduction: str, *blocks: Iterable[str]) -> str:
    return "\n\n".join([f"# {title}", NOTE, introduction, *("\n".join(block) for block in blocks)]) + "\n"


def table(columns: str, rows: Iterable[Iterable[object]]) -> Iterator[str]:
    """Yield the lines of a table; `columns` contains the column names, separated by commas."""
    names = columns.split(",")
    yield _line(names)
    yield "|" + "---|" * len(names)
    yield from map(_line, rows)


def _line(cells: Iterable[object]) -> str:
    return "| " + " | ".join(str(cell).replace("|", "\\|").replace("\n", " ") for cell in cells) + " |"


def _code(text: object) -> str:
    return f"`{text}`" if text not in ("", None) else ""


def _yes(value: object) -> str:
    return "yes" if value else ""


def _docstring(declared: Any) -> str:
    """Return the docstring of a type, not that of a base class."""
    return inspect.cleandoc(declared.__doc__ or "")


# -- the compatibility promise


@cache
def _promised() -> set[str]:
    titles: set[str] = runpy.run_path(str(ROOT / "scripts" / "promised.py"))["find_promised"]()
    return titles


def _is_internal(kind: str, name: str) -> bool:
    return f"{kind} {name}" not in _promised()


def _marked_name(kind: str, name: str) -> str:
    """Return a name for a table, with a mark if it is internal."""
    return f"{_code(name)} (internal)" if _is_internal(kind, name) else _code(name)


def _marked_section(kind: str, name: str, lines: list[str]) -> list[str]:
    """Return a section, with a note below its heading if its subject is internal."""
    heading, *body = lines
    return [heading, "", INTERNAL, *body] if _is_internal(kind, name) else lines


def _about_internal(subject: str) -> str:
    return f"\n\n{subject} are outside the [compatibility promise](../explanation/versions.md#what-is-internal)."


# -- commands


def _commands_page() -> str:
    ordered = sorted(COMMANDS, key=lambda command: command.name)
    introduction = (
        f"The server has {len(ordered)} commands. Call them as JSON-RPC 2.0 methods at `POST /rpc`. A request is "
        f"limited to 1 MiB and {VALUES_MAX:,} JSON values, and a batch to {BATCH_MAX:,} calls. `command.list` returns "
        "this list with JSON Schemas.\n\n"
        "A command's [right](rights.md) controls who may call it. Its [pattern](../explanation/patterns.md) describes "
        "where its decisions are made."
    )
    introduction += _about_internal("Commands that are marked as *internal*, and their methods in the Python client,")
    labels = table(
        "command,pattern,consistency,changes state,right,description",
        (
            (_marked_name("command", c.name), c.pattern, c.consistency, _yes(c.changes), c.right, c.summary)
            for c in ordered
        ),
    )
    shares = (
        *_shares("pattern", Pattern, (c.pattern for c in ordered)),
        "",
        *_shares("consistency", Consistency, (c.consistency for c in ordered)),
    )
    types = {each.__name__: each for c in ordered for root in (c.input, c.output) for each in _inner(root)}
    sections = (*map(_command, ordered), ["## Types"], *(_type_section(types[name]) for name in sorted(types)))
    limits = ("## Limits", "", LIMITS, "", *_policies(ordered))
    return _page("Commands", introduction, labels, limits, ["## Shares", "", SHARES], shares, *sections)


def _policies(commands: Iterable[CommandSpec]) -> Iterator[str]:
    """Yield a table of the policies, the one of most commands last."""
    names: dict[Policy, list[str]] = {}
    for command in commands:
        names.setdefault(command.policy, []).append(_code(command.name))
    default = names.pop(Policy())
    rows = [(", ".join(commands), *_policy(policy)) for policy, commands in names.items()]
    rows.append((f"all others ({len(default)})", *_policy(Policy())))
    return table("commands,rate limit per caller,timeout,circuit breaker,cache", rows)


def _policy(policy: Policy) -> Iterator[str]:
    yield "; ".join(map(_rate, policy.rates)) or "unlimited"
    yield f"{policy.timeout_s:g} s" if policy.timeout_s else "set by the command"
    breaker = policy.breaker
    cache = policy.cache
    yield f"opens for {breaker.open_s:g} s after {breaker.failures} failures" if breaker else "none"
    yield f"{cache.ttl_s:g} s" if cache else ""


def _rate(limit: RateLimit) -> str:
    shared_by = "" if limit.key == "caller" else f", shared by the {limit.key}"
    return f"{limit.rate}, burst of {limit.burst:,}{shared_by}"


def _shares(label: str, labels: Iterable[str], used: Iterable[object]) -> Iterator[str]:
    counts = Counter(used)
    total = counts.total()
    rows = ((each, counts[each], f"{counts[each] / total:.0%}", _claimed_share(each)) for each in labels)
    return table(f"{label},commands,share,share in the 2025 assessment", rows)


def _claimed_share(label: str) -> str:
    share, name = CLAIMED_SHARES.get(label, (0, ""))
    return (f"{share:.0%} ({name})" if name else f"{share:.0%}") if share else "not stated"


def _command(command: CommandSpec) -> list[str]:
    lines = [f"## {command.name}", "", command.summary, "", f"Right: `{command.right}`."]
    if command.pattern_reason:
        lines += ["", f"Pattern: {command.pattern}, because {command.pattern_reason}."]
    if command.batch_max < BATCH_MAX:
        lines += ["", f"A batch can contain at most {command.batch_max} of these calls."]
    for title, type_, description in (
        ("Request", command.input, ""),
        ("Reply", command.output, _docstring(command.output)),
    ):
        rows = list(_fields(type_))
        lines += ["", f"**{title}**" if rows else f"**{title}**: no fields."]
        lines += ["", description] if description else []
        lines += ["", *table("field,type,default,description", rows)] if rows else []
    return _marked_section("command", command.name, lines)


def _inner(type_: Any) -> Iterator[Any]:
    """Yield all structs that a struct contains."""
    for field in msgspec.structs.fields(type_):
        for struct in _structs(field.type):
            yield struct
            yield from _inner(struct)


def _structs(type_: Any) -> Iterator[Any]:
    if inspect.isclass(type_) and issubclass(type_, msgspec.Struct):
        yield type_
    for argument in get_args(type_):
        yield from _structs(argument)


def _type_section(type_: Any) -> list[str]:
    return _described_fields(f"### {type_.__name__}", type_, _fields(type_))


def _described_fields(heading: str, type_: Any, rows: Iterable[Iterable[str]]) -> list[str]:
    description = _docstring(type_)
    return [heading, "", *([description, ""] if description else []), *table("field,type,default,description", rows)]


def _fields(type_: Any) -> Iterator[tuple[str, ...]]:
    for field in msgspec.structs.fields(type_):
        schema = _schema(field.type)
        yield _code(field.encode_name), _type(schema), _default(field), schema.get("description", "")


def _schema(type_: Any) -> dict[str, Any]:
    """Return the JSON Schema of a field, without the marker of an absent value."""
    types = [each for each in get_args(type_) if each is not msgspec.UnsetType]
    if msgspec.UnsetType in get_args(type_):
        type_ = Union[tuple(types)]  # noqa: UP007 - the types are a list
    return msgspec.json.schema(type_)


def _default(field: msgspec.structs.FieldInfo) -> str:
    if field.required:
        return "required"
    default = field.default_factory() if field.default is msgspec.NODEFAULT else field.default
    if default is None or default is msgspec.UNSET or default == msgspec.Raw():
        return "absent"
    return _code(msgspec.json.encode(default).decode())


def _type(field: dict[str, Any]) -> str:
    if "anyOf" in field:
        return " or ".join(_type(each) for each in field["anyOf"] if each.get("type") != "null")
    if "$ref" in field:
        return str(field["$ref"].rpartition("/")[2])
    if "enum" in field:
        return " or ".join(_code(value) for value in field["enum"])
    if field.get("type") == "array":
        return f"list of {_type(field.get('items', {}))}{_bounds(field)}"
    return f"{field.get('type', 'any JSON')}{_bounds(field)}"


def _bounds(field: dict[str, Any]) -> str:
    bounds = [
        f"{field.get(lowest, '')}..{field.get(highest, '')}{unit}"
        for unit, lowest, highest in BOUNDS
        if lowest in field or highest in field
    ]
    bounds += [f"matches `{field['pattern']}`"] if "pattern" in field else []
    return f" ({', '.join(bounds)})" if bounds else ""


# -- rights


def _rights_page() -> str:
    introduction = (
        "Each command requires a *right*, which the caller's role must grant. The server checks the right before it "
        "validates the parameters, on every transport and for each item in a batch. A caller with the right can still "
        "be refused if the request concerns something that another user owns, or a workspace that the caller may not "
        "access. See [Share a server](../how-to/access.md)."
    )
    callers = table("caller,description", ((name, text) for name, (text, _) in CALLERS.items()))
    rights = table("right,roles", ((_code(right), ", ".join(sorted(roles))) for right, roles in ROLES.items()))
    rows = (
        (_code(each.name), each.right, *(_yes(_may_run(name, each)) for name in CALLERS))
        for each in sorted(COMMANDS, key=lambda command: command.name)
    )
    commands = table(",".join(("command", "right", *CALLERS)), rows)
    return _page("Rights", introduction, callers, rights, [OTHER_REQUESTS], ["## Commands"], commands)


def _may_run(caller: str, command: CommandSpec) -> bool:
    _, identity = CALLERS[caller]
    if identity is None or (caller == "hook token" and command.transports.isdisjoint({"hooks", "mcp"})):
        return False
    try:
        identity.check_right(command.name, command.right)
    except errors.Unauthorized:
        return False
    return True


# -- agents


def _agents_page() -> str:
    introduction = (
        "This page shows which features ClaudeBench supports for each coding agent. Agents report their activity to "
        "the server through hooks. An adapter in `src/claudebench/agents/` translates each hook event into a command, "
        "and the result into a reply that the agent understands. `scripts/test -m clients` tests the adapters against "
        "the real agents."
    )
    events = {agent: _events_by_command(agent, names.split()) for agent, names in AGENT_EVENTS.items()}
    support = [dict(_support(agent, names)) for agent, names in events.items()]
    about_events = (
        "The table shows which command handles each hook event. For any other event, the server records only its name "
        "and size (`hook.event`)."
    )
    columns = ",".join(["", *AGENT_EVENTS])
    commands = dict.fromkeys(command for names in events.values() for command in names)
    return _page(
        "Agents",
        introduction,
        table(columns, ((feature, *(each[feature] for each in support)) for feature in support[0])),
        ["## Supported versions", "", ABOUT_VERSIONS],
        table("agent,npm package,oldest supported version", _oldest_versions()),
        ["## Events", "", about_events],
        table(columns, ((_code(each), *(", ".join(n.get(each, ())) for n in events.values())) for each in commands)),
        ["## Presets", "", "A worker starts [unattended agents](../how-to/unattended-agents.md) with these options."],
        table("agent,options", ((agent, _code(preset.usual_options)) for agent, preset in PRESETS.items())),
        *([f"## {agent}", "", _docstring(ADAPTERS[agent])] for agent in ADAPTERS),
    )


def _oldest_versions() -> Iterator[tuple[str, str, str]]:
    for agent in KNOWN_AGENTS.values():
        for package, version in agent.oldest_versions.items():
            yield agent.title, _code(package), version


def _events_by_command(agent: str, names: Iterable[str]) -> dict[str, list[str]]:
    found: dict[str, list[str]] = {}
    for name in names:
        call = ADAPTERS[agent.split(maxsplit=1)[0]].read(
            {"hook_event_name": name, "source": "user_settings"}, HookSender()
        )
        found.setdefault(call.command if call else "", []).append(name)
    return found


def _support(agent: str, events: dict[str, list[str]]) -> Iterator[tuple[str, str]]:
    """Yield each feature, and whether the replies of the adapter support it."""
    adapter = ADAPTERS[agent.split(maxsplit=1)[0]]
    call = {"hook_event_name": events["hook.pre_tool"][0]}

    def can_ask(sender: HookSender) -> bool:
        read = adapter.read(call, sender)
        return bool(read and read.params["canAsk"])

    def supports(command: str, **result: Any) -> str:
        result = {"decision": "allow", "warnings": [], "reason": "", "modified": {}, **result}
        return "yes" if command in events and adapter.answer({"hook_event_name": events[command][0]}, result) else "no"

    yield "The guard denies a call", supports("hook.pre_tool", decision="deny")
    yield "The guard changes a call", supports("hook.pre_tool", decision="rewrite")
    headless = HookSender(entrypoint=claude_code.PRINT)
    terminal = HookSender(host_and_query=gemini.TERMINAL)
    yield "The guard asks the user in the agent's dialog", QUESTIONS[can_ask(headless), can_ask(terminal)]
    has_dialogs = "hook.permission_request" in events
    yield "The agent's permission dialogs also appear in the approval queue", "yes" if has_dialogs else "no"
    read = supports("hook.pre_tool", warnings=["slow"]), supports("hook.post_tool")  # Gemini reads them after the call
    yield "The model receives the guard's warnings", "yes" if "yes" in read else "no"
    yield "Subagents are tracked separately", "yes" if "hook.subagent_end" in events else "no"
    yield "The agent receives context when a session starts", supports("hook.session_start", context="text")
    yield "The agent is offered the next task when a turn ends", supports("hook.stop", offer="text")
    yield "A preset for `claudebench work`", "yes" if agent.split(maxsplit=1)[0] in PRESETS else "no"


# -- events


def _events_page() -> str:
    introduction = (
        "Every change writes an event to its workspace's log, atomically with the change itself. Any caller with the "
        "`read` [right](rights.md) can receive all events in the workspaces that it may access.\n\n"
        "An event has an `id` (its position in the log), `type`, `subject`, `actor`, `payload`, `time`, an optional "
        "`partitionKey`, and the request's trace context. On a shared server, `member` and `machine` identify the "
        "caller that caused the event. For the server's owner, `member` is `owner`.\n\n"
        "Types that begin with `x.` are custom events. Clients write them with `event.emit`. An app's event types "
        "begin with `x.<app>.`."
    )
    introduction += _about_internal("Event types that are marked as *internal*")
    paths = writers()
    types = [type_ for _, type_ in sorted(CATALOGUE.types.items())]
    rows = (
        (_marked_name("event", type_.name), type_.description, ", ".join(map(_code, sorted(paths.get(type_.name, ())))))
        for type_ in types
    )
    inner = {each.__name__: each for type_ in types for each in _inner(type_.payload)}
    return _page(
        "Events",
        introduction,
        table("type,description,written by", rows),
        *map(_event, types),
        ["## Types"],
        *(_type_section(inner[name]) for name in sorted(inner)),
    )


def _event(type_: EventType) -> list[str]:
    lines = _described_fields(f"## {type_.name}", type_.payload, _fields(type_.payload))
    return _marked_section("event", type_.name, lines)


# -- frames


def _frames_page() -> str:
    return _page(
        "Frames",
        _docstring(wire_frames),
        ["## Client messages"],
        *map(_frame, wire_frames.CLIENT_MESSAGES),
        ["## Server messages"],
        *map(_frame, wire_frames.SERVER_MESSAGES),
        ["## Server-sent events", "", _docstring(sse)],
    )


def _frame(type_: Any) -> list[str]:
    tag = type_.__struct_config__.tag
    rows = [(_code("type"), _code(tag), "required", ""), *_fields(type_)]
    return _described_fields(f"### {tag}", type_, rows)


@cache
def writers() -> dict[str, set[str]]:
    """Return the event types that the code writes, each with the paths of the files that write it."""
    found: dict[str, set[str]] = {}
    for path in sorted((*SOURCE.rglob("*.lua"), *SOURCE.rglob("*.py"))):
        names = _lua_events(path) if path.suffix == ".lua" else _python_events(path)
        for name in names:
            found.setdefault(name, set()).add(str(path.relative_to(ROOT)))
    return found


def _lua_events(path: Path) -> set[str]:
    calls = _LUA_EMIT.findall(LuaSource(path.stem, path.read_text(encoding="utf-8")).body)
    names = set[str]()
    for text in _LUA_TEXT.findall(" ".join(calls)):
        # A prefix, as in `emit('change.' .. verb`, stands for all the declared types that begin with it.
        declared = [name for name in CATALOGUE.types if text.endswith(".") and name.startswith(text)]
        names.update(declared or [text])
    return names


def _python_events(path: Path) -> set[str]:
    source = path.read_text(encoding="utf-8")
    if not any(f"{name}(" in source for name in _EMITTERS):  # parsing all files takes seconds
        return set()
    calls = (node for node in ast.walk(ast.parse(source)) if isinstance(node, ast.Call))
    texts = (
        argument.value
        for call in calls
        if getattr(call.func, "attr", getattr(call.func, "id", "")) in _EMITTERS
        for argument in call.args
        if isinstance(argument, ast.Constant) and isinstance(argument.value, str)
    )
    return {text for text in texts if _EVENT_NAME.fullmatch(text)}


# -- errors


def _errors_page() -> str:
    subjects = ", ".join(map(_code, get_args(errors.ErrorSubject)))
    introduction = (
        "Every error has a `data.outcome` field that tells you whether the command took effect. `not_done` means that "
        "nothing changed, and `done` means that the change was made.\n\n"
        "`unknown` means that some or all of the change may have been made. This happens if the store does not "
        "respond, the server fails, an app's handler is cancelled, or a command fails partway through. Retry such a "
        "call only with the same idempotency key, as the Python client does.\n\n"
        "`POST /rpc` returns command errors with HTTP status 200. Plain HTTP endpoints use the status in the table, "
        "and an `application/problem+json` body with the same `code` and `outcome`.\n\n"
        "The server rejects some requests before it reads the command, with status 403 (Host or Origin not allowed), "
        "405 (method not allowed), 413 (body over 1 MiB) or 415 (Content-Type is not JSON).\n\n"
        "Some errors have a `data.about` field. It names what was not found, which token is needed, or what is "
        "outdated (`state`, a shared value) or unreachable (`store_address`). Use it instead of the message, whose "
        f"wording can change. Its values are: {subjects}."
    )
    tree = ((_code(each.__name__), each.code, each.status, _docstring(each)) for each in errors.API_ERRORS)
    at_start = (
        (_code(each.__name__), _docstring(each))
        for each in vars(errors).values()
        if inspect.isclass(each) and issubclass(each, errors.ClaudeBenchError) and each not in errors.API_ERRORS
        and each is not errors.ClaudeBenchError
    )  # fmt: skip
    return _page(
        "Errors",
        introduction,
        table("class,JSON-RPC code,HTTP status,message", tree),
        ["## Startup errors", "", "These errors are printed to stderr.", "", *table("class,message", at_start)],
        ["## Exit codes of the command line", "", *table("code,description", _exits())],
    )


def _exits() -> Iterator[tuple[object, ...]]:
    for code in sorted({*EXIT_MEANINGS, *EXIT_CODES.values()}):
        names = (_code(error.__name__) for error, exit_code in EXIT_CODES.items() if exit_code == code)
        yield code, ", ".join((*([EXIT_MEANINGS[code]] if code in EXIT_MEANINGS else []), *names))


# -- settings


def _settings_page() -> str:
    introduction = (
        "You can configure the server with options to `claudebench up`, with environment variables, or in "
        "`config.toml` in your configuration directory (`~/.config/claudebench/config.toml` on Linux). Options "
        "override variables, and variables override the file. `claudebench config show` prints each setting's value "
        "and source.\n\n"
        "An unknown setting causes an error that suggests the closest valid name. The server never reads settings "
        "from the working directory.\n\n"
        "Two more variables configure client commands such as `claudebench task list`. `CLAUDEBENCH_URL` selects the "
        "server, and `CLAUDEBENCH_TOKEN_FILE` names the file with the token to send."
    )
    introduction += _about_internal("Settings that are marked as *internal*")
    options = {each.name: each.opts[0] for each in command_line.load_all().commands["up"].params}
    rows = (
        (
            _marked_name("setting", name),
            _code(f"{PREFIX}{name.upper()}"),
            _code(options.get(name, "")) or "none",
            _setting_type(get_args(field.type)[0]),
            _shown_default(name, field.default),
            get_args(field.type)[1].description,
        )
        for name, field in FIELDS.items()
        if name not in INTERNAL_NAMES
    )
    return _page("Settings", introduction, table("setting,environment variable,option,type,default,description", rows))


def _setting_type(annotation: Any) -> str:
    choices = getattr(annotation, "__args__", ())
    if choices and all(isinstance(each, str) for each in choices):
        return " or ".join(_code(each) for each in choices)
    named = [getattr(each, "__origin__", each) for each in choices or (annotation,) if each is not type(None)]
    return " or ".join(
        {"str": "text", "int": "integer", "Path": "path", "bool": "boolean"}[each.__name__] for each in named
    )


def _shown_default(name: str, default: object) -> str:
    if name in DEFAULT_PATHS:
        return DEFAULT_PATHS[name]
    return "none" if default is None else _code(default)


# -- metrics


def _metrics_page() -> str:
    introduction = (
        "`GET /metrics` returns these metrics in the Prometheus text format. A metric's *scope* tells you how to "
        "combine the values from several servers.\n\n"
        "If the scope is *server*, each server reports only its own activity, so add the values up. Histograms have "
        "the same buckets on all servers, so `histogram_quantile` works on their sums.\n\n"
        "If the scope is *store*, all servers that share a store report the same value, so take the maximum: `max "
        "without (instance) (claudebench_tasks)`. A server omits these metrics until it has read all workspaces, and "
        "whenever it cannot reach the store."
    )
    introduction += _about_internal("All metrics are *internal*: they")
    rows = ((_code(each.name), each.kind, each.unit, _codes(each.labels), each.scope, each.help) for each in METRICS)
    views = ((_code(view.name), view.content, f"{view.bound_s:g} s") for view in (*RECORD_VIEWS, *VIEWS))
    about_views = (
        "A derived view is a copy of data from the store, and can lag behind it. `claudebench_view_lag_seconds` "
        "reports each view's current lag. `claudebench_view_bound_seconds` reports the highest lag that is considered "
        "normal."
    )
    return _page(
        "Metrics",
        introduction,
        table("metric,type,unit,labels,scope,description", rows),
        ["## Derived views", "", about_views, "", *table("view,content,normal lag", views)],
    )


# -- keys


def _keys_page() -> str:
    introduction = (
        "This page lists every key that the server uses in the store (Valkey or Redis). A key's full name is "
        "`cb:{workspace}:` followed by the *tail* in the table, such as `cb:{shop}:task:17`. The braces around the "
        "workspace are literal: they form the hash tag that keeps a workspace in one Cluster slot. *Global* keys "
        "belong to no workspace, and begin with `cb:{_}:`. An app's tails begin with `x:<app>:`.\n\n"
        "Braces in a tail mark placeholders. `{n}` is a task number, `{i}` an instance or agent session, `{sig}` a "
        "sorted list of required roles, `{status}` a task status or `all`, and `{order}` a sort order.\n\n"
        "In the descriptions, `a -> b` is a hash's field and value, or a sorted set's element and score. Times are in "
        "milliseconds. A task's *rank* is `(100 - priority) * 2^46 + n`, which sorts tasks by highest priority and "
        "then oldest first. The [glossary](../glossary.md) explains the other terms."
    )
    introduction += _about_internal("All keys are *internal*: they")
    rows = (
        (_code(each.name), _code(each.tail), each.type, each.meaning.replace("<", "&lt;")) for each in KEYS.values()
    )
    return _page("Keys", introduction, table("name,tail,type,content", rows))


# -- scripts


def _scripts_page() -> str:
    introduction = (
        "The server changes the store through Lua scripts. A script checks the current state, changes it and writes "
        "the event, all atomically. Each script's header declares its keys and arguments, and is validated when the "
        "script is loaded. `claudebench server scripts` shows each script's hash, call count and latency on a running "
        "server.\n\n"
        "[Parts](#parts) are shared Lua libraries. A script includes a part by listing it under *uses*."
    )
    introduction += _about_internal("All scripts are *internal*: they")
    ordered = sorted(SCRIPTS, key=lambda script: script.title)
    parts = {path: _source(path) for path in sorted(SOURCE.rglob("*.lua")) if path.parent.name != "scripts"}
    part_rows = (
        (
            _code(path.relative_to(ROOT)),
            each.header[each.name],
            _code(each.header.get("when")),
            _codes((*each.header_words("needs"), *each.header_words("uses"))),
        )
        for path, each in parts.items()
    )
    return _page(
        "Scripts",
        introduction,
        *map(_script, ordered),
        ["## Parts", "", *table("part,description,condition,needs and uses", part_rows)],
        ["## App scripts", "", APP_SCRIPTS],
    )


def _script(script: LuaScript) -> list[str]:
    (path,) = SOURCE.rglob(f"{script.domain}/scripts/{script.name}.lua")
    source = _source(path)
    rows = [
        ("file", _code(path.relative_to(ROOT))),
        ("replaces", _code(script.replaces or "") or "no script of the 2025 system"),
        ("uses", _codes(source.header_words("uses")) or "nothing"),
        ("if memory is full", "runs" if "allow-oom" in source.header_words("flags") else "fails if it writes"),
        ("keys", _codes(source.header_words("KEYS")) or "only the keys of its parts"),
        ("arguments", _codes(script.argv) or "none"),
        ("returns", _returns(source.text)),
    ]
    return [f"## {script.title}", "", _sentence(script.summary), "", *table("property,value", rows)]


def _source(path: Path) -> LuaSource:
    return LuaSource(path.stem, path.read_text(encoding="utf-8"))


def _codes(words: Iterable[str]) -> str:
    return " ".join(map(_code, words))


def _sentence(text: str) -> str:
    return text[:1].upper() + text[1:]


def _returns(text: str) -> str:
    """Return the `Returns` entry of the header, which can have several lines."""
    _, _, rest = text.partition("-- Returns ")
    lines = [rest.partition("\n")[0]]
    for line in rest.splitlines()[1:]:
        if not line.startswith("-- "):
            break
        lines.append(line.removeprefix("-- "))
    return " ".join(lines)


# -- rules


RULE_TABLES = {
    "mode, packs": FileSettings,
    "[[rule]]": Rule,
    "[[rule.command]]": CommandMatch,
    "[[rule.file]]": FileMatch,
    "[[rule.call]]": CallMatch,
    "[[override]]": Override,
    "[[exception]]": RuleException,
    "[[hook]]": HookSwitch,
}
RULE_TOPICS = {  # the files of the built-in rules, in the order of the page
    "deleting": "Deleting files",
    "files": "Writing outside the repository",
    "git": "Git and code hosts",
    "databases": "Databases and queues",
    "secrets": "Secrets",
    "code": "Code from elsewhere",
    "releases": "Releases, messages and CI",
    "production": "Production",
    "cloud": "Clouds and clusters",
    "containers": "Containers and virtual machines",
    "hosting": "Web sites",
    "data_science": "Data science",
    "machine": "The machine",
    "privileges": "Permissions",
    "disks": "Disks and backups",
    "devices": "Devices",
    "phones": "Phones",
    "windows": "Windows",
    "general": "Programs that no other rule knows",
    "tools": "Tools of MCP servers",
    "claudebench": "ClaudeBench and the settings of agents",
}
UNCHECKED = (
    "The guard cannot analyse the constructs below. Nor can it tell whether an unknown program will run arguments "
    "that look like a command. In `standard` mode, it allows such calls with a warning. In `strict` mode, it returns "
    "*ask* with the rule id `unchecked`. For PowerShell, cmd and Nushell code, it returns *ask* in both modes."
)
EMBEDDED_CODE = "... code ..."  # replaced by the reasons of the modules that read embedded code
PATH_CLASSES = "list of path classes"
_KEY_GROUP = re.compile(r"^    # (.+)$", re.MULTILINE)
_COMMENT = re.compile(r"^    (\w+): [^#\n]+?  # (.*)$", re.MULTILINE)


def _rules_page() -> str:
    introduction = "This page describes the guard's rule file format, its path classes and its built-in rules."
    declared = (
        (SOURCE / "agents" / "guard" / "paths" / "path_classes.py")
        .read_text(encoding="utf-8")
        .partition("PathClass = ")[2]
        .partition("]")[0]
    )
    classes = re.findall(r'"([\w-]+)",  # (.*)', declared)
    return _page(
        "Guard rules",
        introduction,
        *(block for name, type_ in RULE_TABLES.items() for block in _rule_table(name, type_)),
        ["## Path classes"],
        table("class,description", ((_code(name), description) for name, description in classes)),
        [
            "## Built-in rules",
            "",
            "The tables show one example per rule. `claudebench guard rules show ID` prints a rule's full definition.",
        ],
        *(block for name, topic in RULE_TOPICS.items() for block in _rule_topic(name, topic)),
        ["## Built-in rules for shared checkouts", "", SHARED_RULES],
        _described_rules("builtin/shared_checkout"),
        *(block for name in pack_names() for block in _rule_pack(name)),
        ["## Uncertain commands", "", "The guard returns *ask* with the rule id `unsure` in these cases:"],
        _doubts("mark_uncertain"),
        ["The guard denies a line that it cannot read to the end, because the rest could hide a forbidden command:"],
        _doubts("mark_partial"),
        ["## Unchecked commands", "", UNCHECKED],
        _doubts("mark_unchecked", "unchecked_if_uncertain"),
    )


def _rule_topic(name: str, topic: str) -> Iterator[Iterable[str]]:
    yield [f"### {topic}"]
    yield _described_rules(f"builtin/{name}")


def _rule_pack(name: str) -> Iterator[Iterable[str]]:
    description = f"Rules for {pack_description(name)}. Enable them with `claudebench guard packs enable {name}`."
    yield [f"## Rule pack `{name}`", "", description]
    yield _described_rules(f"packs/{name}")


def _described_rules(name: str) -> Iterator[str]:
    """Return a table of the rules in a file, each with the example of its first `[[rule.command]]`."""
    text = (SOURCE / "agents" / "guard" / "rulesets" / f"{name}.toml").read_text(encoding="utf-8")
    examples = {id_: _code(found[0]) for id_, found in shipped_examples().items() if found}
    rules = read_shipped_rules(text)
    return table("id,action,example,reason", ((_code(r.id), r.action, examples.get(r.id, ""), r.reason) for r in rules))


def _doubts(*methods: str) -> list[str]:
    """Return the reasons for which the parser of command lines calls one of these methods."""
    reasons = {reason for path in (SOURCE / "base" / "shell").rglob("*.py") for reason in _reasons(path, methods)}
    return sorted(f"- {reason}" for reason in reasons if reason not in {EMBEDDED_CODE, "..."})


def _reasons(path: Path, methods: Sequence[str]) -> Iterator[str]:
    """Yield the arguments of the calls of some methods in a module, with `...` for their variable parts."""
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr in methods:
            reason = node.args[0]
            parts = reason.values if isinstance(reason, ast.JoinedStr) else [reason]
            text = "".join(str(part.value) if isinstance(part, ast.Constant) else "..." for part in parts)
            yield f"code in another language {text}" if path.stem.endswith(("_code", "side_effects")) else text


def _rule_table(name: str, type_: Any) -> Iterator[Iterable[str]]:
    """Yield the keys of a table, in the groups that comments in its class begin."""
    yield [f"## `{name}`"]
    yield [_docstring(type_)]
    types = {field.name: field.type for field in msgspec.structs.fields(type_)}
    heading, *groups = _KEY_GROUP.split(inspect.getsource(type_))
    for title, group in zip(["", *groups[::2]], [heading, *groups[1::2]], strict=True):
        keys = [(_code(key), _key_type(types[key]), description) for key, description in _COMMENT.findall(group)]
        if title:
            yield [f"### {title}"]
        if keys:
            yield table("key,type,description", keys)


def _key_type(type_: Any) -> str:
    return PATH_CLASSES if type_ == Classes else _type(_schema(type_))


# -- cli


def _cli_page() -> str:
    introduction = (
        "Commands print tables to a terminal, and tab-separated lines to a pipe. With `--json`, they print the "
        "server's JSON reply. A command that fails prints one line to stderr and returns a non-zero [exit "
        "code](errors.md#exit-codes-of-the-command-line). To set up tab completion in bash, zsh or fish, run "
        "`claudebench config completion`."
    )
    introduction += _about_internal("Commands that are marked as *internal*")
    found = list(_command_lines(command_line.load_all(), PROGRAM_NAME))
    rows = Counter(_option(each, command) for _, command in found for each in _shown(command))
    shared = [row for row, times in rows.items() if times >= SHARED_BY]
    return _page(
        "Command line",
        introduction,
        ["## Common options"],
        table("option,description", shared),
        *(_command_line(name, command, shared) for name, command in found),
    )


def _command_lines(command: Any, name: str) -> Iterator[tuple[str, Any]]:
    """Yield every command with its full name. A group is one if it also runs without a subcommand."""
    subcommands = getattr(command, "commands", None)
    if subcommands is None or (command.invoke_without_command and name != PROGRAM_NAME):
        yield name, command
    for word, subcommand in (subcommands or {}).items():
        yield from _command_lines(subcommand, f"{name} {word}")


def _command_line(name: str, command: Any, shared: list[tuple[str, str]]) -> list[str]:
    rows = [_option(each, command) for each in _shown(command)]
    own = [row for row in rows if row not in shared]
    others = [row[0] for row in rows if row in shared]
    lines = [f"## {name}", "", " ".join(command.help.split()), ""]
    lines += [*table("argument or option,description", own), ""] if own else []
    lines += [f"Common options: {', '.join(others)}.", ""] if others else []
    lines += ["```sh", command.epilog.removeprefix(f"{NO_WRAP}Example: "), "```"]
    return _marked_section("cli", name, lines)


def _shown(command: Any) -> list[Any]:
    return [each for each in command.params if not getattr(each, "hidden", False)]


def _option(each: Any, command: Any) -> tuple[str, str]:
    name, meaning = each.get_help_record(Context(command))
    return _code(name), meaning.replace("<", "\\<")


def _alerts_page() -> str:
    introduction = (
        "`claudebench server metrics alerts` prints these rules for Prometheus. "
        "An alert fires when its condition has been "
        "true for the given time. A critical alert means that agents or workers cannot work, or that data is at risk. "
        "See [Monitor your servers](../how-to/monitoring.md)."
    )
    introduction += _about_internal("All alerts are *internal*: they")
    return _page("Alerts", introduction, *map(_alert, ALERTS))


def _alert(alert: Alert) -> list[str]:
    summary = re.sub(r"{{ \$value.*?}}", "N", re.sub(r"{{ \$labels\.(\w+) }}", r"`\1`", alert.summary))
    delay = "immediately" if alert.pending_for == "0m" else f"after {alert.pending_for}"
    condition = ["```promql", alert.condition, "```"]
    return [
        f"## {alert.name}",
        "",
        f"{summary}.",
        "",
        alert.action,
        "",
        f"Severity: {alert.severity}. Fires {delay}.",
        "",
        *condition,
    ]


PAGES = {
    "agents": _agents_page,
    "alerts": _alerts_page,
    "rules": _rules_page,
    "cli": _cli_page,
    "commands": _commands_page,
    "rights": _rights_page,
    "events": _events_page,
    "frames": _frames_page,
    "errors": _errors_page,
    "settings": _settings_page,
    "metrics": _metrics_page,
    "keys": _keys_page,
    "scripts": _scripts_page,
}


def main(arguments: list[str]) -> int:
    """Write the outdated files; with `--check`, print their names and return 1 if there are any."""
    client_files = runpy.run_path(str(ROOT / "scripts" / "client_code.py"))["FILES"]
    files = {SOURCE / "client" / "generated" / f"{name}.py": render for name, render in client_files.items()}
    files |= {TARGET / f"{name}.md": render for name, render in PAGES.items()}
    files |= runpy.run_path(str(ROOT / "scripts" / "measurements.py"))["FILES"]
    files |= runpy.run_path(str(ROOT / "scripts" / "included_examples.py"))["FILES"]
    files |= {MONITORING / "claudebench.rules.yml": rule_file, MONITORING / "claudebench.dashboard.json": dashboard}
    outdated = []
    for path, render in files.items():
        text = render()
        if path.exists() and path.read_text(encoding="utf-8") == text:
            continue
        outdated.append(str(path.relative_to(ROOT)))
        if "--check" not in arguments:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text, encoding="utf-8")
    if "--check" not in arguments:
        print(f"reference: {len(outdated)} of {len(files)} files written")
        return 0
    if outdated:
        print(f"reference: outdated files: {', '.join(outdated)}; run: python scripts/reference.py")
    return bool(outdated)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
