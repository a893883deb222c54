"""Decides a hook event while no server runs: `python -m claudebench.agents.programs.offline_guard AGENT < event.json`.

The rules are those that a server with the same settings would use. Nothing is recorded.
"""

from __future__ import annotations

import sys
from importlib import import_module
from typing import TYPE_CHECKING

import msgspec

from claudebench.agents.adapter import HookSender
from claudebench.guard.engine import Guard
from claudebench.guard.model import ToolCall
from claudebench.guard.rules.rule_loader import RuleLoader
from claudebench.guard.rules.signature import RuleSigner
from claudebench.known_agents import KNOWN_AGENTS
from claudebench.settings import load

if TYPE_CHECKING:
    from claudebench.agents.adapter import Adapter, Json


def decide(adapter: Adapter, event: Json) -> Json:
    """Return the native reply to an event. Events that need no decision get an empty one."""
    hook = adapter.read(event, HookSender())
    if hook is None or hook.command != "hook.pre_tool":
        return {}
    settings, cwd = load(), hook.params.get("cwd")
    rules, root, _ = RuleLoader(settings.rules_file, RuleSigner(settings.data_dir)).load_sync(cwd)
    call = ToolCall(hook.params["tool"], hook.params["params"], cwd=cwd, agent=hook.params.get("agent"), root=root)
    decision = Guard(rules, own_directories=(str(settings.data_dir.resolve()),)).decide(call)
    if decision.decision == "ask" and not hook.params.get("canAsk", True):
        decision = msgspec.structs.replace(decision, decision="deny")
    return adapter.answer(event, msgspec.to_builtins(decision))


def main() -> None:
    adapter: Adapter = import_module(f"{KNOWN_AGENTS[sys.argv[1]].package}.adapter")
    reply = decide(adapter, msgspec.json.decode(sys.stdin.buffer.read()))
    sys.stdout.buffer.write(msgspec.json.encode(reply))


if __name__ == "__main__":
    main()
