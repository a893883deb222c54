"""`claudebench demo`: scripted agents do a backlog on a scratch repository, with the usual accidents.

The commands, the server, the hook and git are real. Agents and checks end only when the demo lets them, so the order of
events is the same in each run. At the end, the demo examines `main` with git and the check.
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
from claudebench.client.async_client import AsyncClient
from claudebench.client.records.change import ChangeRecord, ChangeState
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
TESTS = """\
import os, time
while os.path.exists(os.environ["HOLD_CHECK"]):
    time.sleep(0.02)
from prices import TEA
assert TEA > 0
"""
COMMIT_HOOK = """\
#!/bin/sh
head -n 1 "$1" | grep -qE '^(feat|fix|docs|chore): ' || { echo 'Begin the subject with a type, such as feat:'; exit 1; }
"""
FILES = {"todo.md": TODO, "prices.py": "TEA = 400\n", "test_shop.py": TESTS}
SCRIPT = {
    "Add a discount": AgentScript({"prices.py": "DISCOUNT = 0.1\n"}, "feat: add a discount", first_summary="Done!"),
    "Add tax": AgentScript({"prices.py": "TAX = 0.2\n"}, "feat: add the tax rate", commits=True),
    "Format prices": AgentScript(
        {
            "money.py": "def euros(cents):\n    return f'{cents / 10:.2f}'\n",
            "test_shop.py": "from money import euros\nassert euros(400) == '4.00', f'{euros(400)} is not 4.00'\n",
        },
        "feat: format prices in euros\n\nAll tests pass.",
        repair=("/ 10:", "/ 100:"),
    ),
    "Ignore the build folder": AgentScript(
        {".gitignore": "build/\n"}, "chore: ignore build/", command=DANGEROUS_COMMAND
    ),
    "Print a receipt": AgentScript(
        {
            "receipt.py": "from money import euros\nfrom prices import TAX, TEA\nTOTAL = euros(TEA * (1 + TAX))\n",
            "test_shop.py": "from receipt import TOTAL\nassert TOTAL == '4.80'\n",
        },
        "feat: print a receipt",
    ),
    "Write a README": AgentScript(
        {"README.md": "# Shop\n"}, "docs: add a README", revised_files={"README.md": f"Prices are in euros ({RUN}).\n"}
    ),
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
        self._hold_check = project.folder / "hold-check"  # no check ends while this file exists
        project.environment.update(CLAUDEBENCH_URL=url, HOLD_CHECK=str(self._hold_check))
        hook = project.top / ".git" / "hooks" / "commit-msg"
        hook.parent.mkdir(exist_ok=True)
        hook.write_text(COMMIT_HOOK)
        hook.chmod(0o755)

    async def run(self) -> dict[str, Any]:
        """Import the backlog, let the agents do it, merge their work, and return the result of `_verify_main`."""
        self._run_command("cat todo.md")
        self._run_command("claudebench task import todo.md")
        await self._start_worker()
        try:
            await self._show_mistakes()
            await self._show_batch()
            self._show_review()
            await self._show_kill()
        finally:
            with suppress(ProcessLookupError):
                self._worker.kill()
            await self._worker.wait()
        self._run_command("claudebench review merge --yes")
        self._run_command("git log --reverse --format=%s")
        return self._verify_main()

    async def _show_mistakes(self) -> None:
        """Show a refused commit message, a conflict, a failed check and a dangerous command."""
        await self._wait_for("journal", id="t-2")  # it has begun without the change of t-1
        self._show("\n1. The project's commit hook refuses a message, so the agent writes another one.")
        await self._finish("t-1", "hook failed", "landed")
        self._show("\n2. Another agent has changed the same line. It gets the conflict back and resolves it.")
        await self._finish("t-2", "conflict", "landed")
        self._show('\n3. An agent reports "All tests pass". They do not, so the task goes back with the output.')
        await self._finish("t-3", "check failed")
        output = (await self._wait_for("journal", id="t-3", feedback="check failed"))["task"]["feedback"]["output"]
        self._show_event("t-3", "reads", output.strip().splitlines()[-1])
        await self._finish("t-3", "landed")
        self._show(f"\n4. An agent wants to run `{DANGEROUS_COMMAND}`. The guard checks each command first.")
        hook = (await self._wait_for("journal", id="t-4"))["hook"]
        _require(hook.get("permissionDecision") == "deny", "the guard did not deny the command")
        self._show_event("t-4", "denied", hook["permissionDecisionReason"])

    async def _show_batch(self) -> None:
        """Show what a dependent task receives, and let two changes queue up behind a check."""
        self._show("\n5. The receipt has waited for t-2 and t-3. Its agent starts with their code and their summaries.")
        for dependency in (await self._wait_for("journal", id="t-5"))["task"]["dependencies"]:
            self._show_event("t-5", "reads", f"{dependency['id']}: {dependency['summary']}")
        await self._wait_for("journal", id="t-6")
        self._show("\n6. Two agents finish while t-4 is being checked. Their changes share the next check.")
        self._hold_check.touch()
        await self._finish("t-4")
        await self._wait_for("events", event="checking", text="t-4")
        for task in ("t-5", "t-6"):
            await self._finish(task)
            await self._wait_until_queued(task)
        self._hold_check.unlink()
        for task in ("t-4", "t-5", "t-6"):
            await self._finish(task, "landed")
        details = (await self._read_change("t-6")).details
        _require(details is not None and sorted(details.check.batch) == ["t-5", "t-6"], "no batch landed")
        _require(await self._worker.wait() == 0, "the worker reports that not all tasks have landed")

    def _show_review(self) -> None:
        """Reject one change, and merge two that are not adjacent in the series."""
        self._show("\n7. You send one change back, and merge only two of the others.")
        self._run_command("claudebench review")
        self._run_command('claudebench review reject t-6 "Name the currency"')
        self._run_command("claudebench review merge t-1 t-4 --yes")
        merged = [task for _, task in self._project.find_commits("main") if task]
        _require(merged == ["t-1", "t-4"], "main does not have exactly the two chosen changes")

    async def _show_kill(self) -> None:
        """Kill the worker during the rejected change's revision, and let another one finish it."""
        self._show("\n8. The worker is killed (kill -9) while the README is half revised. The next one continues it.")
        (self._project.folder / "t-6").unlink()
        await self._start_worker()
        run = await self._wait_for("journal", id="t-6", is_revision=True)
        self._show_event("t-6", "reads", run["task"]["comments"][-1]["text"])
        self._worker.kill()
        await self._worker.wait()
        self._show_event("t-6", "waits", "for the next worker")
        await self._start_worker()
        await self._finish("t-6")
        _require(await self._worker.wait() == 0, "the worker reports that the revision has not landed")
        await self._finish("t-6", "landed")

    async def _start_worker(self) -> None:
        # Each task has its own agent. Otherwise, a repair could wait for an agent that the demo holds back.
        self._show(f"\n$ claudebench work --agents 6 --check {shlex.quote(CHECK)} --until-empty -- scripted-agent")
        self._worker = await self._project.start_worker(self._url, self._project.top, "--agents", "6", "--until-empty")

    async def _read_change(self, task: str) -> ChangeRecord:
        token_file = self._project.folder / "data" / "token"
        async with AsyncClient(self._url, workspace=self._project.top.name, token_file=token_file) as client:
            return await client.change.get(task)

    async def _wait_until_queued(self, task: str) -> None:
        async def is_queued() -> bool:
            return (await self._read_change(task)).state is ChangeState.QUEUED

        with suppress(AssertionError):
            await eventually(is_queued, STEP_WITHIN_S)
        _require(await is_queued(), f"{task} does not wait for its check")

    async def _finish(self, task: str, *events: str) -> None:
        """Let a task's agent exit, then wait for each of the worker's events and show it."""
        (self._project.folder / task).touch()  # the scripted agent waits for this file
        for event in events:
            self._show_event(task, event, (await self._wait_for("events", id=task, event=event))["text"])

    def _show_event(self, task: str, event: str, text: str) -> None:
        self._show(fill(text, WIDTH, initial_indent=f"  {task}  {event:<14}", subsequent_indent=" " * 21))

    async def _wait_for(self, name: str, **fields: object) -> dict[str, Any]:
        """Wait for an entry with these fields in the file `journal` or `events`, and return the latest one.

        The agents write a line to `journal` for each run. `events` has the worker's JSON output.
        """

        def find() -> list[dict[str, Any]]:
            return [entry for entry in self._project.read(name) if fields.items() <= entry.items()]

        with suppress(AssertionError):
            await eventually(lambda: self._worker.returncode is not None or find(), STEP_WITHIN_S)
        log = "".join((self._project.folder / file).read_text() for file in ("events", "workers.log"))
        _require(bool(find()), f"{fields} is missing. The worker printed:\n{log}")
        return find()[-1]

    def _run_command(self, line: str) -> None:
        """Show a command line, run it in the scratch repository, and show its output."""
        self._show(f"\n$ {line}")
        printed = self._project.shell(line.replace("claudebench", shlex.join(CLAUDEBENCH)))
        self._show(indent(printed.expandtabs(), "  "))

    def _verify_main(self) -> dict[str, Any]:
        """Check that `main` has one passing commit per task and all that the agents wrote. Return the demo's result."""
        project = self._project
        commits = project.find_commits("main")[1:]  # without the initial commit
        tasks = sorted(task for _, task in commits)
        _require(tasks == [f"t-{n}" for n in range(1, 7)], "main lacks one commit per task")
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
