"""The order of the tour's steps, their headings, and its end."""

from __future__ import annotations

import shlex
import shutil
import sysconfig
import webbrowser
from typing import TYPE_CHECKING, Any, NamedTuple

from claudebench.bench.demo import WIDTH, DemoFailed
from claudebench.bench.tour import steps
from claudebench.bench.tour.fleet import WORKSPACE, TourFleet
from claudebench.errors import ClaudeBenchError

if TYPE_CHECKING:
    from collections.abc import Callable

    from claudebench.bench.tour.terminal import TourTerminal

INTRODUCTION = """\
A tour of the server. Each step names its pattern and its component in docs/assessment.md:

  A  centralised   one component decides
  B  distributed   no server is in charge, and the state is shared through Redis
  C  hybrid        a coordinator directs distributed executors

Everything runs in a temporary folder, and none of your data is used.
Two servers share one store (Valkey, a fork of Redis), whose address is in CLAUDEBENCH_REDIS_URL.
Commands go to server 1, unless they name $SERVER_2.
"""


class TourStep(NamedTuple):
    """A step of the tour. `component` is the assessment's name, and `code` is our path below `src/claudebench/`."""

    pattern: str
    component: str
    title: str
    code: str
    run: Callable[[TourFleet], str]


STEPS = (
    TourStep("A", "TaskQueueManager", "tasks are spread over workers",
             "core/domains/tasks/schedulers.py", steps.spread_tasks),
    TourStep("C", "InstanceManager", "a killed worker's task is done once",
             "core/domains/instances/instances.py", steps.kill_worker),
    TourStep("A and C", "hook.pre_tool and HookValidator", "a tool call is denied",
             "agents/guard/engine.py", steps.deny_tool_call),
    TourStep("C", "TodoWriteHandler", "todos become tasks",
             "agents/domains/sessions/todos.py", steps.write_todos),
    TourStep("C", "EventBus", "a subscriber reacts to an event",
             "core/delivery/hybrid.py", steps.deliver_event),
    TourStep("B", "@RateLimited", "two servers share a rate limit",
             "core/resilience/distributed.py", steps.share_rate_limit),
    TourStep("B", "@CircuitBreaker", "two servers share a circuit breaker",
             "core/resilience/circuit_store.py", steps.share_circuit_breaker),
    TourStep("B", "QUORUM_VOTE", "a majority decides",
             "core/domains/coordination/scripts/vote.lua", steps.vote),
    TourStep("A -> B -> C", "TaskQueueManager", "the pattern is switched under load",
             "core/patterns/switchover.py", steps.switch_under_load),
    TourStep("C", "Leader election", "a killed leader is replaced",
             "core/cluster/leadership.py", steps.kill_leader),
)  # fmt: skip


def run_steps(terminal: TourTerminal) -> dict[str, Any]:
    """Run the tour, and return the result of each step and the URL of the server that still runs.

    Raises:
        DemoFailed: a command or a check failed. The message names the step.
    """
    terminal.show(INTRODUCTION)
    fleet = TourFleet(terminal)
    fleet.start_servers()
    results = []
    for number, step in enumerate(STEPS, start=1):
        heading = f"== {number}. Pattern {step.pattern}, {step.component}: {step.title} "
        code = f"src/claudebench/{step.code}"
        terminal.show(f"\n{heading.ljust(WIDTH, '=')}\ncode: {code}\n")
        try:
            result = step.run(fleet)
        except ClaudeBenchError as error:
            raise DemoFailed(f"step {number} of the tour ({step.component}) failed: {error.message}") from error
        terminal.show(f"\nok: {result}")
        results.append({"pattern": step.pattern, "component": step.component, "code": code, "result": result})
    terminal.show(f"\nAll {len(STEPS)} steps have passed their checks.")
    return {"ok": True, "steps": results, "url": fleet.servers[0].url}


def open_dashboard(terminal: TourTerminal) -> None:
    """Open the Patterns page of the server that still runs, and show how to reach that server."""
    terminal.show("\nThe server keeps running until you press Ctrl-C. To use it, type this in another terminal:\n")
    if not shutil.which("claudebench"):  # as after `scripts/demo`
        terminal.show(f"  export PATH={shlex.quote(sysconfig.get_path('scripts'))}:$PATH")
    url = terminal.environment["CLAUDEBENCH_URL"]
    terminal.show(f"  export CLAUDEBENCH_URL={url} CLAUDEBENCH_WORKSPACE={WORKSPACE}")
    terminal.show("  claudebench task list")
    terminal.show("  claudebench open\n")
    login_url = terminal.run("claudebench open --print", is_shown=False).strip()
    link = f"{login_url}&next=/patterns"
    # Other users can read the browser's command line, but the server accepts the code only from this user.
    if webbrowser.open(link):
        terminal.show("The dashboard's Patterns page is open in your browser.")
    else:
        terminal.show(f"This link opens the dashboard's Patterns page. It is valid once, for a minute:\n{link}")
