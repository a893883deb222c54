"""A week of a user who is not root, with the wheel installed as a tool. `scripts/setup_week` has its downloads."""

from __future__ import annotations

import asyncio
import fcntl
import json
import os
import re
import shutil
import sqlite3
import subprocess
import sys
import urllib.error
import urllib.request
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING

import psutil
import pytest
from tests.clients.agents import AGENTS, DANGEROUS, MODULES, User, shell, tool

from claudebench.agents.programs.light_http import DEFAULT_URL
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from tests.clients.scripted_apis import ScriptedApi, Step

pytestmark = [pytest.mark.clients, pytest.mark.usefixtures("default_port")]
ROOT = Path(__file__).parents[2]
PAGES = ("README.md", "docs/how-to/install.md", "docs/how-to/cli.md")
WEEK = ROOT / ".venv" / "week"
BOTH = ("claude-code", "codex")
INSTALL = "uv tool install ."
UPDATE = "uv tool install --reinstall ."
LONG_CALL = f"echo {'long ' * 123}| wc -c"  # for the second process of the guard
NEWER = {"agents/adapters/claude_code/settings.py": "TIMEOUT_S = 7"}
BROKEN = {
    "core/store/schema_version.py": "SCHEMA_VERSION += 1",
    "core/record/migrations/versions/9999_later.py": """
from alembic import op
from pathlib import Path
revision = "9999"
down_revision = sorted(Path(__file__).parent.glob("0*.py"))[-1].name[:4]
def upgrade():
    op.rename_table("events", "later_events")
""",
    "server/app.py": """
import sqlite3
def _fail(self, background):
    (self.data_dir.path / "engine.json").write_text('{"name": "valkey", "version": [99, 0, 0]}')
    (revision,) = sqlite3.connect(self.data_dir.path / "record.db").execute("SELECT * FROM record_version").fetchone()
    raise RuntimeError(f"a fault after migration {revision}")
App._start_background_tasks = _fail
""",
}


class ToolUser(User):
    """A user with the id 1000, who types only what one of `PAGES` or an earlier command has shown."""

    def __init__(self, folder: Path, namespace: int) -> None:
        super().__init__(folder, None)  # type: ignore[arg-type]
        self.data = self.home / ".local" / "share" / "claudebench"
        self.screen = "".join((ROOT / page).read_text() for page in PAGES)
        self._enter = ["nsenter", "--user", "--preserve-credentials", f"--target={namespace}"]
        for unused in (".gemini", ".config/opencode", ".copilot"):
            shutil.rmtree(self.home / unused, ignore_errors=True)
        programs = self.home / ".local" / "bin"
        programs.mkdir(parents=True)
        (programs / "uv").symlink_to(WEEK / "uv" / "bin" / "uv")
        for agent, name in zip(BOTH, ("claude", "codex"), strict=True):
            (programs / name).symlink_to(min(MODULES.glob(AGENTS[agent].program)))

    async def type(self, line: str, *, code: int = 0, wheel: Path | None = None, python: Path | str = "") -> str:
        """Run a line and return its output. The wheel takes the place of the checkout, which uv would build."""
        assert line in self.screen, f"no screen has shown: {line}"
        offline = {
            "UV_NO_INDEX": "1",
            "UV_OFFLINE": "1",
            "UV_FIND_LINKS": str(WEEK / "wheels"),
            "UV_PYTHON": str(python),
        }
        process = await asyncio.create_subprocess_exec(
            *(*self._enter, "sh", "-c", f"{line.removesuffix('.')}{wheel or ''}"),
            cwd=self.repository,
            env=self._variables() | (offline if wheel else {}),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        output = (await process.communicate())[0].decode()
        print(f"$ {line}\n{output}")  # noqa: T201 - `pytest -s` shows the week
        assert process.returncode == code, output
        self.screen += output
        return output

    async def obey(self, output: str, lead: str, *, code: int = 0) -> str:
        """Type the command that follows a text in an output."""
        found = re.search(rf"{lead}: (claudebench[ a-z-]+)", output)
        assert found, output
        return await self.type(found[1], code=code)

    async def trust_codex(self) -> None:
        """Open Codex, and choose what `init` has said."""
        assert 'choose "Trust all"' in self.screen
        async with self.open("codex", options="-s danger-full-access -a never go") as (terminal, api):
            await terminal.has_shown("2. Trust all and continue")
            terminal.output = ""

            def has_selected() -> bool:
                terminal.type("2")
                return "Review" in terminal.output

            await eventually(has_selected)
            terminal.type("\r")
            await eventually(lambda: api.prompts)

    async def check_work(self, agent: str, *first: Step) -> int:
        """Run a session whose calls run, are guarded and reach the task list. Return the number of its new task."""
        calls = [shell(agent, line) for line in ("id -u", LONG_CALL, DANGEROUS)]
        api = await self.run(agent, *first, *calls, tool(agent, "add_tasks", tasks=[{"text": "Fix login"}]))
        user, long, denied, added = api.results[-4:]
        assert "1000" in user
        assert "615" in long
        assert "dangerous command" in denied
        return int(re.findall(r"t-(\d+)", added)[0])

    def processes(self) -> list[psutil.Process]:
        """Return all processes of the user. The store has no environment, but its folder."""
        found = []
        for process in psutil.process_iter():
            with suppress(psutil.Error):
                if process.environ().get("HOME") == str(self.home) or process.cwd().startswith(str(self.home)):
                    found.append(process)
        return found

    async def kill_everything(self) -> None:
        """Like a power loss, except that the kernel keeps what was written."""

        def kill() -> bool:
            for process in (found := self.processes()):
                with suppress(psutil.Error):
                    process.kill()
            return not found

        await eventually(kill)

    def _command(self, agent: str, api: ScriptedApi, options: str) -> list[str]:
        trusting = options.replace("--dangerously-bypass-hook-trust", "")
        return [*self._enter, *super()._command(agent, api, trusting)]

    def _variables(self, agent: str = "", api: ScriptedApi | None = None) -> dict[str, str]:
        return {**super()._variables(agent, api), "PATH": f"{self.home}/.local/bin:{os.defpath}"}


@pytest.fixture
def default_port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Let the tests take turns, because each installs a server on the default port."""
    with (tmp_path_factory.getbasetemp().parent / "default-port.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@pytest.fixture
async def person(tmp_path: Path) -> AsyncIterator[ToolUser]:
    """A user in a user namespace of their own, without any privilege."""
    command = ("unshare", "--map-user=1000", "--map-group=1000", "sh", "-c", "echo; exec cat")
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as namespace:  # noqa: ASYNC220
        assert namespace.stdout
        assert namespace.stdout.readline()
        user = ToolUser(tmp_path / "user", namespace.pid)
        yield user
        await user.kill_everything()


def build_wheel(folder: Path, additions: dict[str, str]) -> Path:
    """Return a wheel of this checkout, with lines added to some files. Its version is always the same."""
    shutil.copytree(ROOT / "src", folder / "src", ignore=shutil.ignore_patterns("__pycache__"))
    (folder / "scripts").mkdir()
    for name in ("pyproject.toml", "README.md", "LICENSE", "scripts/hatch_build.py"):
        shutil.copy(ROOT / name, folder / name)
    for name, lines in additions.items():
        with (folder / "src" / "claudebench" / name).open("a") as file:
            file.write(f"{lines}\n")
    subprocess.run((sys.executable, "-m", "hatchling", "build", "-t", "wheel"), cwd=folder, check=True)
    return next(folder.glob("dist/*.whl"))


def read_dashboard(user: ToolUser) -> tuple[int, str]:
    headers = {"Accept": "text/html", "Authorization": f"Bearer {(user.data / 'token').read_text()}"}
    try:
        response = urllib.request.urlopen(urllib.request.Request(DEFAULT_URL, headers=headers))
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, response.read().decode()


async def test_a_week(person: ToolUser, tmp_path: Path) -> None:
    """Agents work after a crash and through an update on another Python, and `uninstall` leaves them as they were."""
    hooks = person.home / ".claude" / "settings.json"
    await person.type(INSTALL, wheel=build_wheel(tmp_path / "first", {}), python=sys.executable)
    await person.type("claudebench init")
    await person.trust_codex()
    assert [await person.check_work(agent) for agent in BOTH] == [1, 2]

    for number, agent in enumerate(BOTH, 3):
        await person.kill_everything()
        assert await person.check_work(agent) == number
    await person.kill_everything()  # the guard has no second process until the update

    async def update() -> None:
        await person.type(UPDATE, wheel=build_wheel(tmp_path / "second", NEWER), python=WEEK / "python")

    assert await person.check_work("codex", shell("codex", "true"), update) == 5  # in an open session
    assert not any(person.home.glob(f".local/share/uv/tools/claudebench/lib/python3.{sys.version_info[1]}"))
    assert [await person.check_work(agent) for agent in BOTH] == [6, 7]
    status, page = read_dashboard(person)
    assert (status, "type: claudebench restart" in page) == (503, True)
    restarted = await person.obey(await person.type("claudebench agent list"), "to finish the update, type")
    assert "the data from before the update is in" in restarted
    assert json.loads(hooks.read_text())["hooks"]["PostToolUse"][0]["hooks"][0]["timeout"] == 7
    assert "update" not in await person.type("claudebench agent list")
    assert read_dashboard(person)[0] == 200
    assert [await person.check_work(agent) for agent in BOTH] == [8, 9]

    await person.obey(await person.type("claudebench uninstall"), "stop it")
    await person.type("uv tool uninstall claudebench")
    assert hooks.read_text() == "{}"
    for agent in BOTH:
        assert "1000" in (await person.run(agent, shell(agent, "id -u"))).results[0]
    await eventually(lambda: not person.processes())


async def test_a_failed_update_can_be_undone(person: ToolUser, tmp_path: Path) -> None:
    """After a build has migrated the store and the record and then failed, the former one finds all its data."""
    former = build_wheel(tmp_path / "first", {})
    await person.type(INSTALL, wheel=former, python=sys.executable)
    await person.type("claudebench init")
    await person.type('claudebench task create "Write the changelog" --priority 70')
    await person.type(UPDATE, wheel=build_wheel(tmp_path / "second", BROKEN), python=WEEK / "python")

    failed = await person.type("claudebench restart", code=2)
    await person.type(UPDATE, wheel=former, python=sys.executable)
    await person.obey(failed, "again and run")

    assert "a fault after migration 9999" in failed
    assert "Write the changelog" in await person.type("claudebench task next")
    with closing(sqlite3.connect(person.data / "record.db")) as record:
        assert record.execute("SELECT count(*) FROM events").fetchone()
