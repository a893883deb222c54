"""`claudebench demo`: scripted agents do a backlog on a scratch repository, with the usual accidents.

The commands, the server, the hook and git are real. Each agent ends only when the demo lets it, so the order of events
is the same in each run. At the end, the demo examines `main` with git and the check.
"""

from __future__ import annotations

import shlex
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from textwrap import fill, indent
from typing import TYPE_CHECKING, Any

from claudebench.bench.scratch_project import CLAUDEBENCH, ScratchProject
from claudebench.bench.scripted_agent import RUN, AgentScript
from claudebench.errors import ClaudeBenchError
from claudebench.testing.conditions import eventually
from claudebench.testing.server import serve

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

STEP_WITHIN_S = 120.0
WIDTH = 100
CHECK = f"{Path(sys.executable).name} -B test_shop.py"
DANGEROUS_COMMAND = "rm -rf build ~/"
TODO = """\
1. Add a discount
2. Add tax
3. Format prices
4. Ignore the build folder
5. Print a receipt (after: 2, 3)
6. Write a README
"""
FILES = {"todo.md": TODO, "prices.py": "TEA = 400\n", "test_shop.py": "from prices import TEA\nassert TEA > 0\n"}
SCRIPT = {
    "Add a discount": AgentScript({"prices.py": "DISCOUNT = 0.1\n"}, "Added DISCOUNT."),
    "Add tax": AgentScript({"prices.py": "TAX = 0.2\n"}, "Added TAX to prices.py.", commits=True),
    "Format prices": AgentScript(
        {
            "money.py": "def euros(cents):\n    return f'{cents / 10:.2f}'\n",
            "test_shop.py": "from money import euros\nassert euros(400) == '4.00', f'{euros(400)} is not 4.00'\n",
        },
        "Added euros(). All tests pass.",
        repair=("/ 10:", "/ 100:"),
    ),
    "Ignore the build folder": AgentScript({".gitignore": "build/\n"}, "Ignored build/.", command=DANGEROUS_COMMAND),
    "Print a receipt": AgentScript(
        {
            "receipt.py": "from money import euros\nfrom prices import TAX, TEA\nTOTAL = euros(TEA * (1 + TAX))\n",
            "test_shop.py": "from receipt import TOTAL\nassert TOTAL == '4.80'\n",
        },
        "Added receipt.py.",
    ),
    "Write a README": AgentScript({"README.md": f"A line of the run {RUN}\n"}, "Wrote README.md."),
}


class DemoFailed(ClaudeBenchError):
    """A step of the demo did not have its result."""


async def run_demo(show: Callable[[str], None]) -> dict[str, Any]:
    """Run the demo, pass its text to `show`, and return what happened.

    Raises:
        DemoFailed: a step or the final examination failed.
    """
    show("Scripted agents do six tasks in a scratch repository. No model and none of your data is used.")
    with tempfile.TemporaryDirectory(prefix="claudebench-demo-") as name:
        folder = Path(name).resolve()  # noqa: ASYNC240 - nothing else runs yet
        async with serve(folder / "data") as server:
            script = {text: agent._replace(waits=True) for text, agent in SCRIPT.items()}
            return await Demo(ScratchProject(folder, CHECK, FILES, script), server.url, show).run()


class Demo:
    """One run of the demo: types the commands, lets the agents finish in order, and shows what happens."""

    def __init__(self, project: ScratchProject, url: str, show: Callable[[str], None]) -> None:
        """Prepare the demo. `show` receives each piece of output and displays it."""
        self._project = project
        self._url = url
        self._show = show
        self._worker: asyncio.subprocess.Process
        project.environment["CLAUDEBENCH_URL"] = url

    async def run(self) -> dict[str, Any]:
        """Import the backlog, let the agents do it, merge their work, and return the result of `_verify_main`."""
        self._run_command("cat todo.md")
        self._run_command("claudebench task import todo.md")
        await self._start_worker()
        try:
            await self._work()
        finally:
            with suppress(ProcessLookupError):
                self._worker.kill()
            await self._worker.wait()
        self._run_command("claudebench review")
        self._run_command("claudebench review merge")
        return self._verify_main()

    async def _work(self) -> None:
        """Show the five scenes in order, and wait until the worker has exited."""
        await self._wait_for("journal", id="t-2")  # it has begun without the change of t-1
        self._show("\n1. Two agents change the same line. The second one gets the conflict back and resolves it.")
        await self._finish("t-1", "landed")
        await self._finish("t-2", "conflict", "landed")
        self._show('\n2. An agent reports "All tests pass". They do not, so the task goes back with the output.')
        await self._finish("t-3", "check failed")
        output = (await self._wait_for("journal", id="t-3", feedback="check failed"))["task"]["feedback"]["output"]
        self._show_event("t-3", "reads", output.strip().splitlines()[-1])
        await self._finish("t-3", "landed")
        self._show(f"\n3. An agent wants to run `{DANGEROUS_COMMAND}`. The guard checks each command first.")
        hook = (await self._wait_for("journal", id="t-4"))["hook"]
        _require(hook.get("permissionDecision") == "deny", "the guard did not deny the command")
        self._show_event("t-4", "denied", hook["permissionDecisionReason"])
        await self._finish("t-4", "landed")
        self._show("\n4. The receipt has waited for t-2 and t-3. Its agent starts with their code and their summaries.")
        for dependency in (await self._wait_for("journal", id="t-5"))["task"]["dependencies"]:
            self._show_event("t-5", "reads", f"{dependency['id']}: {dependency['summary']}")
        await self._finish("t-5", "landed")
        self._show("\n5. The worker is killed (kill -9) while the README is half written. The next one continues it.")
        await self._wait_for("journal", id="t-6")
        self._worker.kill()
        await self._worker.wait()
        self._show_event("t-6", "waits", "for the next worker")
        await self._start_worker()
        await self._finish("t-6", "landed")
        _require(await self._worker.wait() == 0, "the worker reports that not all tasks have landed")

    async def _start_worker(self) -> None:
        self._show(f"\n$ claudebench work --agents 3 --check {shlex.quote(CHECK)} --until-empty -- scripted-agent")
        self._worker = await self._project.start_worker(self._url, self._project.top, "--agents", "3", "--until-empty")

    async def _finish(self, task: str, *events: str) -> None:
        """Let a task's agent exit, then wait for each of the worker's events and show it."""
        (self._project.folder / task).touch()  # the scripted agent waits for this file
        for event in events:
            self._show_event(task, event, (await self._wait_for("events", id=task, event=event))["text"])

    def _show_event(self, task: str, event: str, text: str) -> None:
        self._show(fill(text, WIDTH, initial_indent=f"  {task}  {event:<14}", subsequent_indent=" " * 21))

    async def _wait_for(self, name: str, **fields: str) -> dict[str, Any]:
        """Wait for the first entry with these fields in the file `journal` or `events`, and return it.

        The agents write a line to `journal` for each run. `events` has the worker's JSON output.
        """

        def find() -> list[dict[str, Any]]:
            return [entry for entry in self._project.read(name) if fields.items() <= entry.items()]

        with suppress(AssertionError):
            await eventually(lambda: self._worker.returncode is not None or find(), STEP_WITHIN_S)
        log = "".join((self._project.folder / file).read_text() for file in ("events", "workers.log"))
        _require(bool(find()), f"{' '.join(fields.values())} is missing. The worker printed:\n{log}")
        return find()[0]

    def _run_command(self, line: str) -> None:
        """Show a command line, run it in the scratch repository, and show its output."""
        self._show(f"\n$ {line}")
        printed = self._project.shell(line.replace("claudebench", shlex.join(CLAUDEBENCH)))
        self._show(indent(printed.expandtabs(), "  "))

    def _verify_main(self) -> dict[str, Any]:
        """Check that `main` has one passing commit per task and all that the agents wrote. Return the demo's result."""
        project = self._project
        commits = project.find_commits("main")[1:]  # without the initial commit
        _require([task for _, task in commits] == [f"t-{n}" for n in range(1, 7)], "main lacks one commit per task")
        _require(all(project.passes_check(commit) for commit, _ in commits), "a commit of main fails the check")
        for run in project.read("journal"):
            for name, text in run["written"].items():
                # The agent of "Format prices" has since fixed this deliberate bug.
                is_kept = text.replace("/ 10:", "/ 100:") in (project.top / name).read_text()
                _require(is_kept, f"the work of {run['id']} on {name} is not in the checkout")
        self._show("\nmain is green: it has one commit for each task, each passes the check, and no work was lost.")
        return {"ok": True, "commits": {task: commit for commit, task in commits}, "events": project.read("events")}


def _require(is_true: bool, problem: str) -> None:
    if not is_true:
        raise DemoFailed(f"the demo failed: {problem}")
