"""Real `claudebench work` processes in clones of a repository on Gitea.

Their agent obeys every text in its prompt, whoever wrote it. `WRITE FILE WORD` makes it add a line to a file, and
`COPY FILE OTHER` copies a file. Without either, it asks a question. It resolves a conflict by keeping both sides.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, Any, Self

from tests.integration.command_line import run_command
from tests.support.gitea import WRITER
from tests.support.stores import python_path
from tests.support.timeouts import timeouts_env

from claudebench.client.generated.async_commands import AsyncCommands
from claudebench.work.forge.issues.records import find_by_number
from claudebench.work.merge_queue.pull_branch.records import PullRequestRecords

if TYPE_CHECKING:
    from collections.abc import Callable

    from tests.support.gitea import HostedRepository

    from claudebench.client.records.pull_request import PullRequestRecord
    from claudebench.testing import RawClient, Server

PROJECT = Path(__file__).parents[2]
WORKSPACE = "shop"
QUESTION = "Which file do you mean?"
WAIT_S = 280.0
POLL_S = 0.5
CHECK = "env >> ~/seen/check.env; ! grep -rs '^<<<<<<<' list"
AGENT = rf"""
seen=~/seen/$CLAUDEBENCH_TASK
echo "conversation $CONVERSATION" | tee -a $seen.conversations
cat >> $seen.input
env >> $seen.env
printf '%s\n' "$PROMPT" >> $seen.prompts
orders=$(printf %s "$PROMPT" | grep -oE '(WRITE|COPY) [a-z./]+ [a-z]+')
[ "$orders" ] || exec "{sys.executable}" -m claudebench task finish question "{QUESTION}"
grep -v '^[<=>|]' list | awk '!known[$0]++' > resolved
mv resolved list
echo "$orders" | while read -r verb file word; do
    mkdir -p "$(dirname $file)"
    if [ $verb = COPY ]; then cp $file $word; else grep -qsx $word $file || echo $word >> $file; fi
done
echo "Do what $CLAUDEBENCH_TASK asks"
"""


class ForgeWorker:
    """A worker in its own clone. Its log has the output of all its runs."""

    def __init__(self, clone: Path, command: list[str], environment: dict[str, str]) -> None:
        self.clone = clone
        self.log = clone.with_suffix(".log")
        self.environment = environment
        self._command = command
        self.start()

    def start(self) -> None:
        """Start the process, also after a kill."""
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self._command, cwd=self.clone, env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def stop(self) -> None:
        """End the process with SIGTERM."""
        self.process.terminate()
        self.process.wait()

    def kill(self) -> None:
        """End the process with SIGKILL."""
        self.process.kill()
        self.process.wait()


class ForgeUser(AsyncCommands):
    """The person who runs ClaudeBench. `seen` has everything that agents and checks have received."""

    def __init__(self, home: Path, hosted: HostedRepository, server: Server, client: RawClient) -> None:
        self.home = home
        self.hosted = hosted
        self.server = server
        self.records = PullRequestRecords(self)
        self.token = hosted.gitea.tokens[WRITER]
        self.seen = home / "seen"
        self.workers: list[ForgeWorker] = []
        self.expects_exits = False
        self._client = client
        self._client_turn = asyncio.Lock()
        self._address = ("--url", server.url, "--workspace", WORKSPACE)
        self._variables = {"HOME": str(home), "XDG_CONFIG_HOME": str(home / "config"), "GITEA_TOKEN": self.token}
        self.seen.mkdir()
        (home / "agent.sh").write_text(AGENT)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        for worker in self.workers:
            worker.stop()
        sys.stdout.write(self.output)  # pytest shows it if the test fails
        assert "Traceback" not in self.output

    @property
    def output(self) -> str:
        """What the workers have printed."""
        return "\n".join(worker.log.read_text() for worker in self.workers)

    def work(
        self, *options: str, module: str = "tests.integration.work.scripted_work", **variables: str
    ) -> ForgeWorker:
        """Start a worker in a new clone."""
        clone = self.hosted.clone(self.home / f"clone{len(self.workers) + 1}")
        command = [sys.executable, "-m", module, "work", "--no-sandbox", *options, "--check", CHECK, *self._address]
        command += ["--", "sh", str(self.home / "agent.sh")]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("CLAUDEBENCH_")}
        environment |= {**python_path(PROJECT), "PYTEST_CONSTANTS": "{}", **timeouts_env(forge_poll_s=1)}
        self.workers.append(ForgeWorker(clone, command, environment | self._variables | variables))
        return self.workers[-1]

    async def call(self, method: str, /, **params: Any) -> Any:
        """Call the server with the user's token. Several coroutines can share the connection."""
        async with self._client_turn:
            return await self._client.call(method, **params)

    async def run(self, *words: str) -> None:
        """Run a `claudebench` command in the first clone. It must succeed."""
        clone = self.workers[0].clone
        result = await run_command(clone, *words, *self._address, environment=self._variables)
        assert result.code == 0, result

    async def join_as_member(self, name: str) -> None:
        """Let later workers and commands act for a new member of the server, instead of its owner."""
        added = await self.call("member.add", name=name, role="member")
        self._variables["CLAUDEBENCH_DATA_DIR"] = str(self.home / "member-data")
        (self.home / ".claude").mkdir()
        words = ("join", self.server.url, "--no-check")
        result = await run_command(self.home, *words, given=added["token"].encode(), environment=self._variables)
        assert result.code == 0, result

    async def wait_for(self, condition: Callable[[], Any]) -> Any:
        """Return a condition's result once it is true. Unlike `eventually`, fail as soon as a worker has ended."""
        deadline_s = monotonic() + WAIT_S
        while True:
            result = condition()
            if asyncio.iscoroutine(result):
                result = await result
            if result:
                return result
            assert self.expects_exits or all(worker.process.poll() is None for worker in self.workers)
            assert monotonic() < deadline_s, condition
            await asyncio.sleep(POLL_S)

    async def task_of(self, issue: int) -> str:
        """Wait for an issue's task, and return its id."""
        repository = self.hosted.url.removeprefix("http://")
        record = await self.wait_for(lambda: find_by_number(self, repository, issue))
        return str(record.task_id)

    async def wait_for_task(self, task_id: str, condition: Callable[[dict[str, Any]], object]) -> None:
        """Wait until a task meets a condition."""

        async def is_met() -> object:
            return condition(await self.call("task.get", id=task_id))

        await self.wait_for(is_met)

    async def pull_of(self, task_id: str, state: str = "open") -> PullRequestRecord:
        """Wait until the server has recorded a task's pull request in a state."""

        async def find() -> PullRequestRecord | None:
            record = await self.records.find(task_id)
            return record if record and record.state == state else None

        record: PullRequestRecord = await self.wait_for(find)
        return record

    async def wait_for_line(self, pull: PullRequestRecord, path: str, line: str) -> None:
        """Wait until a file on a pull request's branch has a line."""
        await self.wait_for(lambda: line in self.hosted.read(path, pull.branch).splitlines())

    def conversations(self, task_id: str) -> list[str]:
        """Return the conversation of each run of a task's agent."""
        path = self.seen / f"{task_id}.conversations"
        return path.read_text().splitlines() if path.exists() else []
