"""A repository with tasks for `claudebench work`. A task's description is the shell script that its agent runs.

Without a description, as in the parts of a split task, the agent creates a file with the task's id as its name.
Agents and checks signal to the test through files in the home directory, so the sandbox is off unless a test asks.
"""

from __future__ import annotations

import asyncio
import json
import os
import sys
from contextlib import asynccontextmanager, suppress
from tempfile import TemporaryFile
from typing import TYPE_CHECKING, Any

from tests.integration.command_line import run_command
from tests.integration.repositories import git, scratch_repository
from tests.support.fork_launcher import ForkLauncher

from claudebench.testing import Server, eventually
from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from tests.integration.command_line import CommandResult
    from tests.support.fork_launcher import ForkedProcess

    from claudebench.testing import RawClient

ENDED_WITHIN_S = 120
CHECK = "if [ -e bad ]; then echo 'bad is there'; exit 1; fi"
# With the file `slow`, this check writes its process id to ~/checking, and then waits for ~/go.
HELD_CHECK = "if [ -e slow ]; then echo $$ > ~/checking; until [ -e ~/go ]; do sleep 0.05; done; fi"
AGENT = f"""
task=$CLAUDEBENCH_TASK
cat > ~/$task.json
if [ "$CONVERSATION" ]; then
    echo "conversation $CONVERSATION" | tee -a ~/$task.conversations
    printf %s "$PROMPT" > ~/$task.prompt
fi
echo $task >> ~/runs
again() {{ grep -Eq '"feedback": ?[{{]"kind": ?"(conflict|stopped|hook|check|push)' ~/$task.json; }}
rejected() {{ grep -q 'rejected in review' ~/$task.json; }}
started() {{ [ $(wc -l < ~/runs) -ge $1 ]; }}
landed() {{ git log {LANDED} | grep -q "Task: $1 "; }}
wait_until() {{ until "$@"; do sleep 0.1; done; }}
keep_both_sides() {{ grep -v '^[<=>|]' $1 | sort -u > resolved; mv resolved $1; }}
report() {{ "{sys.executable}" -m claudebench task finish "$@" > /dev/null; }}
eval "${{1:-echo $task > $task}}"
"""


class Backlog:
    """A repository, and the workspace with its tasks. `events` are those of the latest worker."""

    def __init__(self, home: Path, server: Server, client: RawClient) -> None:
        self.home = home
        self.client = client
        self.shop = scratch_repository(home / "shop", {"list": "start\n"})
        self.address = ("--url", server.url, "--workspace", client.path.split("/")[2])
        self.variables = {"HOME": str(home), "XDG_CONFIG_HOME": str(home / "config")}
        self.program = ("--", "sh", str(home / "agent.sh"), "{description}")
        self.constants: dict[str, float] = {}  # replaced in workers, by their full names
        self.events: list[dict[str, Any]] = []
        self._server = server
        self._remote = ""
        (home / "agent.sh").write_text(AGENT)
        self.decline_sandbox(self.shop)

    def decline_sandbox(self, repository: Path) -> None:
        """Save the answer of `--no-sandbox` for a repository."""
        settings = self.home / "config/claudebench/projects.toml"
        settings.parent.mkdir(parents=True, exist_ok=True)
        with settings.open("a") as file:
            file.write(f"[{json.dumps(str(repository.resolve()))}]\nsandbox = false\n")

    def add_remote(self) -> Path:
        """Create a bare repository, on which all later workers land."""
        host = self.home / "host.git"
        git(self.home, "clone", "--bare", str(self.shop), str(host))
        git(self.shop, "remote", "add", "origin", str(host))
        self._remote = "origin"
        return host

    def clone(self, name: str) -> Path:
        """Clone the remote's `main`, without the commits of other branches."""
        user = ("-c", "user.name=dev", "-c", "user.email=dev@example.com")
        git(self.home, "clone", "--no-local", "--single-branch", *user, "host.git", name)
        self.decline_sandbox(self.home / name)
        return self.home / name

    async def add(self, script: str, **fields: Any) -> None:
        """Create a task."""
        await self.client.call("task.create", text="Change the shop", description=script, **fields)

    async def work(self, *options: str, check: str = CHECK) -> int:
        """Do all tasks, and return the exit code."""
        async with self.working(*options, check=check) as worker:
            return await worker.wait()

    @asynccontextmanager
    async def working(self, *options: str, check: str = CHECK) -> AsyncIterator[ForkedProcess]:
        """Start a worker that does all tasks, and wait for its end after the block."""
        words = ["-m", "tests.integration.work.scripted_work", "work", *options, "--until-empty", "--json"]
        words += ["--check", check, "--remote", self._remote, *self.address, *self.program]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("CLAUDEBENCH_")}
        environment |= {**self.variables, "PYTEST_CONSTANTS": json.dumps(self.constants)}
        assert isinstance(Server.launcher, ForkLauncher)
        with TemporaryFile("w+") as stderr:
            worker = await Server.launcher.start(words, environment, stderr.fileno(), folder=self.shop)
            try:
                async with asyncio.timeout(ENDED_WITHIN_S):
                    yield worker
                    await worker.wait()
            finally:
                with suppress(ProcessLookupError):
                    worker.kill()
                output = (await worker.stdout.read()).decode()
                stderr.seek(0)
                errors = stderr.read()
                sys.stdout.write(output + errors)  # pytest shows it if the test fails
        assert "Traceback" not in errors
        self.events = [json.loads(line) for line in output.splitlines()]

    async def review(self, *words: str) -> CommandResult:
        """Run `claudebench review`."""
        return await run_command(self.shop, "review", *words, *self.address, environment=self.variables)

    async def decide(self, method: str, task_id: str, **params: Any) -> None:
        """Call a command that is only for the user, as the dashboard does."""
        async with self._server.client(workspace=self.address[-1], token=self._server.operator_token) as user:
            await user.call(method, id=task_id, **params)

    async def resume(self) -> None:
        """End the workers' pauses."""
        token_file = str(self._server.data_dir / "token")
        await run_command(self.shop, "resume", *self.address, "--token-file", token_file, environment=self.variables)

    async def request_merge(self, task_id: str) -> None:
        """Approve a task's change and request its merge, as the dashboard does."""
        change = {"id": task_id, "digest": (await self.change(task_id))["digest"]}
        async with self._server.client(workspace=self.address[-1], token=self._server.operator_token) as user:
            await user.call("change.approve", **change)
            await user.call("change.request_merge", changes=[change])

    async def reject(self, task_id: str) -> None:
        """Reject a task's change."""
        await self.decide("change.reject", task_id, reason="Use another name")

    async def get(self, task_id: str) -> dict[str, Any]:
        """Return a task."""
        return dict(await self.client.call("task.get", id=task_id))

    async def change(self, task_id: str) -> dict[str, Any]:
        """Return a task's change."""
        return dict(await self.client.call("change.get", id=task_id))

    async def wait_for_state(self, task_id: str, state: str) -> None:
        """Wait until a task's change is in a state."""

        async def has_state() -> bool:
            page = await self.client.call("change.list")
            return any(change["taskId"] == task_id and change["state"] == state for change in page["changes"])

        await eventually(has_state)

    async def wait_for_file(self, name: str) -> None:
        """Wait until an agent or a check has created a file in the home directory."""
        await eventually((self.home / name).exists)

    def release(self) -> None:
        """Create ~/go, for which agents and checks can wait."""
        (self.home / "go").touch()

    def received(self, task_id: str) -> dict[str, Any]:
        """Return the task as its agent last read it."""
        return dict(json.loads((self.home / f"{task_id}.json").read_text()))

    def prompt(self, task_id: str) -> str:
        """Return a task's last prompt."""
        return (self.home / f"{task_id}.prompt").read_text()

    def count_conversations(self, task_id: str) -> int:
        """Return how many conversations a task's agents have had."""
        return len(set((self.home / f"{task_id}.conversations").read_text().splitlines()))

    def texts(self, event: str) -> list[str]:
        """Return the texts of the latest worker's events of one kind."""
        return [entry["text"] for entry in self.events if entry["event"] == event]

    def read(self, path: str) -> str:
        """Return a file of the landing branch."""
        return git(self.shop, "show", f"{LANDED}:{path}")

    @property
    def files(self) -> list[str]:
        """The paths on the landing branch."""
        return git(self.shop, "ls-tree", "-r", "--name-only", LANDED).split()

    @property
    def runs(self) -> list[str]:
        """The task of each run of an agent."""
        return (self.home / "runs").read_text().split() if (self.home / "runs").exists() else []

    @property
    def landed(self) -> list[str]:
        """The task of each landed commit, oldest first."""
        trailers = "--format=%(trailers:key=Task,valueonly)"
        values = git(self.shop, "log", "--reverse", trailers, "--ignore-missing", LANDED, "--")
        return [value.split()[0] for value in values.splitlines() if value]
