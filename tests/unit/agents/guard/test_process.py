"""The second process of the guard: the same decisions, turns for sessions, and a process that can die at any time."""

from __future__ import annotations

import asyncio
import os
import signal
from typing import TYPE_CHECKING

import pytest
import pytest_asyncio
from tests.support.tables import for_each_row

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.facts.tools import is_quick
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.process import WAITING_PER_SESSION_MAX, GuardProcess
from claudebench.agents.guard.rules.rule_file import parse_rule_file
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.agents.guard.rules.rule_set import RuleSet
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable

    from claudebench.agents.guard.model import Decision

LONG = "a" * 2_000


def bash(line: str, session: str = "") -> ToolCall:
    return ToolCall("Bash", {"command": line}, cwd="/srv/shop", session_id=session)


async def decide(process: GuardProcess, call: ToolCall, rules: RuleSet | None = None) -> Decision:
    decision = process.decide(call, rules)
    assert not hasattr(decision, "decision"), "was not decided in the process"
    return await decision


@pytest_asyncio.fixture
async def process() -> AsyncIterator[GuardProcess]:
    guard_process = GuardProcess(Guard(builtin_rules()))
    running = asyncio.create_task(guard_process.run())
    yield guard_process
    running.cancel()
    await asyncio.wait([running])
    assert guard_process.pid is None


async def test_expensive_calls_are_decided_in_the_process(process: GuardProcess) -> None:
    """A short call is decided at once, and starts no process. A long call gets the same decision there."""
    assert process.decide(bash("rm -rf /")).decision == "deny"  # type: ignore[union-attr]
    assert process.pid is None

    assert (await decide(process, bash(f"rm -rf / {LONG}"))).rule_id == "delete-whole"
    assert (await decide(process, bash(f"ls {LONG}"))).decision == "allow"


@for_each_row("line", ["for a in b c d e f g h i; do rm $a; done", "parallel rm ::: a b", "echo a b | xargs -I@ rm @"])
def test_long_loops_are_not_decided_in_the_server(line: str) -> None:
    """A short line can run hundreds of commands, and other agents would wait for its decision."""
    assert not is_quick(bash(line))


@for_each_row("line", ["sed -i '1s/.*/x/' a | sed 's/^/b/'", 'sed -E "s/(a)/b/g" c', "cd /srv/shop && ls"])
def test_slashes_that_name_no_other_drive_are_quick(line: str) -> None:
    """A substitution of sed and the call's own folder do not make an agent wait for the process."""
    assert is_quick(bash(line))


@for_each_row(
    "line", ["sed 's/^/b/' /mnt/a", "sed 's/a/b/w /mnt/'", 'sed "s/$(cat /mnt)/"', "cd /srv/shop2", "ls /mnt/srv/shop"]
)
def test_other_drives_are_found_beside_harmless_slashes(line: str) -> None:
    """A path beside a substitution, or one that resembles the call's folder, is still checked in the process."""
    assert not is_quick(bash(line))


async def test_paths_on_other_drives_are_checked_in_the_process(process: GuardProcess) -> None:
    """A drive that does not answer must not block the server. Paths in the folder of the call are checked at once."""
    for line in ("cat /srv/shop/a.py", "ls src > /dev/null", "cat /etc/hosts", "curl https://a.example/b"):
        assert process.decide(bash(line)).decision == "allow"  # type: ignore[union-attr]

    assert (await decide(process, bash("ls /mnt/dead/drive"))).decision == "allow"


async def test_the_process_has_the_rules_of_each_call(process: GuardProcess) -> None:
    """Each call is decided by the rules that came with it, also when they change."""
    text = '[[rule]]\nid = "x"\nseverity = "low"\naction = "{}"\nreason = "r"\n[[rule.command]]\nprogram = ["make"]\n'
    deny, ask = (RuleSet(parse_rule_file(text.format(action), "f").rules) for action in ("deny", "ask"))
    unreadable = RuleSet((), "no rules")

    for rules, expected in ((deny, "deny"), (ask, "ask"), (deny, "deny"), (unreadable, "ask"), (None, "allow")):
        assert (await decide(process, bash(f"make {LONG}"), rules)).decision == expected


async def test_slow_expressions_are_searched_in_the_process(process: GuardProcess) -> None:
    """A short call is decided in the process, too, if its rules have expensive expressions."""
    text = (
        '[[rule]]\nid = "x"\nseverity = "low"\naction = "deny"\nreason = "r"\n[[rule.command]]\ntext = "a{900}|make"\n'
    )

    assert (await decide(process, bash("make"), RuleSet(parse_rule_file(text, "f").rules))).decision == "deny"


async def test_rules_files_are_parsed_in_the_process(process: GuardProcess) -> None:
    """A rules file is parsed as in the server, and its errors are the same."""
    text = '[[rule]]\nid = "x"\nseverity = "low"\naction = "ask"\nreason = "r"\n[[rule.command]]\nprogram = ["make"]\n'

    assert await process.parse(text, "f") == parse_rule_file(text, "f")
    with pytest.raises(SettingsError, match="f: rule 'x': unknown key 'reson'"):
        await process.parse(text.replace("reason", "reson"), "f")


async def test_sessions_take_turns() -> None:
    """The call of another session is decided before the second one of a session that has many."""
    guard_process = GuardProcess(Guard(builtin_rules()))
    order = []

    async def call(name: str, session: str) -> None:
        await decide(guard_process, bash(f"ls {name} {LONG}", session))
        order.append(name)

    calls = [asyncio.create_task(call(*each)) for each in (("a1", "a"), ("a2", "a"), ("a3", "a"), ("b1", "b"))]
    await asyncio.sleep(0)  # all calls wait before the first is decided
    running = asyncio.create_task(guard_process.run())
    await asyncio.gather(*calls)
    running.cancel()
    await asyncio.wait([running])

    assert order == ["a1", "b1", "a2", "a3"]


async def test_a_session_cannot_fill_the_queue() -> None:
    """A session with too many waiting calls is denied further ones. Other sessions are not."""
    guard_process = GuardProcess(Guard(builtin_rules()))
    waiting = [asyncio.create_task(decide(guard_process, bash(LONG, "a"))) for _ in range(WAITING_PER_SESSION_MAX)]
    await asyncio.sleep(0)

    assert (await decide(guard_process, bash(LONG, "a"))).rule_id == "guard-busy"

    waiting.append(asyncio.create_task(decide(guard_process, bash(LONG, "b"))))
    running = asyncio.create_task(guard_process.run())
    assert {decision.decision for decision in await asyncio.gather(*waiting)} == {"allow"}
    running.cancel()
    await asyncio.wait([running])


async def test_a_full_queue_has_room_for_another_session(monkeypatch: pytest.MonkeyPatch) -> None:
    """If the queue is full, the session with the most calls loses its last one to a session with none."""
    monkeypatch.setattr("claudebench.agents.guard.process.WAITING_MAX", 5)
    guard_process = GuardProcess(Guard(builtin_rules()))
    calls = [asyncio.create_task(decide(guard_process, bash(LONG, session))) for session in "aaabbc"]
    await asyncio.sleep(0)
    running = asyncio.create_task(guard_process.run())

    assert [(await call).decision for call in calls] == ["allow", "allow", "deny", "allow", "allow", "allow"]
    running.cancel()
    await asyncio.wait([running])


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP])
async def test_a_call_without_an_answer_is_denied(
    process: GuardProcess, monkeypatch: pytest.MonkeyPatch, number: signal.Signals
) -> None:
    """If the process dies or hangs, its call is denied, and the next call starts a new process."""
    await decide(process, bash(LONG))
    first = process.pid
    assert first
    os.kill(first, number)
    with monkeypatch.context() as patch:
        patch.setattr("claudebench.agents.guard.process.ANSWER_WITHIN_S", 0.05)
        denied = await decide(process, bash(f"ls {LONG}"))

    assert (denied.decision, denied.rule_id) == ("deny", "guard-timeout")
    assert (await decide(process, bash(f"ls {LONG}"))).decision == "allow"
    assert process.pid != first


async def test_a_call_whose_caller_has_left_is_skipped(process: GuardProcess) -> None:
    """A cancelled call does not disturb the answers to others."""
    calls: list[Awaitable[Decision]] = [asyncio.create_task(decide(process, bash(f"rm -rf / {LONG}"))) for _ in "abc"]
    await asyncio.sleep(0)
    for call in calls[:2]:
        call.cancel()  # type: ignore[attr-defined]

    assert (await calls[2]).decision == "deny"
    assert (await decide(process, bash(f"ls {LONG}"))).decision == "allow"


async def test_the_process_applies_exceptions(process: GuardProcess) -> None:
    """An exception covers a long call like a short one, but no command in the arguments of an unknown program."""
    file = parse_rule_file('[[exception]]\nrule = "publish"\nwords = ["npm publish"]', "rules.toml")
    rules = RuleSet(builtin_rules().rules, exceptions=file.exceptions)

    assert (await decide(process, bash(f"npm publish # {LONG}"), rules)).decision == "allow"
    assert (await decide(process, bash(f"unknown-tool npm publish # {LONG}"), rules)).decision == "ask"
