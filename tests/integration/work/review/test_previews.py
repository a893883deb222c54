"""`claudebench review try` and the dashboard's previews run what a merge would give, and leave nothing behind."""

from __future__ import annotations

import signal
import socket
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import psutil
import pytest
from tests.integration.command_line import run_command
from tests.integration.repositories import git
from tests.integration.work.review.previewed_shop import (
    SERVE,
    USUAL_PORT,
    configure,
    fetch,
    has_ended,
    land,
    list_remains,
    list_variables,
    read_page,
    running_review,
)
from tests.support.terminal import Terminal, open_terminal

from claudebench.errors import Conflict, LimitReached, Unauthorized
from claudebench.testing import eventually

if TYPE_CHECKING:
    from contextlib import AbstractAsyncContextManager

    from tests.integration.work.backlog import Backlog

in_sandbox = pytest.mark.needs("bwrap")
with_and_without_sandbox = pytest.mark.parametrize("sandbox", [False, pytest.param(True, marks=in_sandbox)])
ONLY_LOCALHOST = """
from http.server import BaseHTTPRequestHandler, HTTPServer
class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def reply(self, status, body=b""):
        self.send_response(status if self.headers["Host"] == "localhost:8000" else 400)
        self.send_header("Location", f"http://{self.headers['Host']}/done")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    def do_HEAD(self): self.reply(200)
    def do_GET(self): self.reply(200, self.path.encode())
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.reply(303 if self.headers["Origin"] == "http://localhost:8000" else 403)
HTTPServer(("127.0.0.1", 8000), Handler).serve_forever()
"""
ECHO_ORIGIN = """
from wsgiref.simple_server import make_server
def application(request, begin):
    begin("200 OK", [])
    return [request.get("HTTP_ORIGIN", "").encode()]
make_server("127.0.0.1", 8000, application).serve_forever()
"""


async def _land_application(backlog: Backlog, code: str) -> None:
    (backlog.home / "app.py").write_text(code)
    await land(backlog, "cp ~/app.py .")
    configure(backlog, run="python3 app.py", sandbox=True)


async def _try(backlog: Backlog, *ids: str, script: str) -> tuple[int, str]:
    """Run a shell script in a preview, and return the exit code and the output."""
    words = ("review", "try", *backlog.address, *ids, "--", "sh", "-c", script)
    result = await run_command(backlog.shop, *words, environment=backlog.variables)
    return result.code, result.err


def _on_terminal(backlog: Backlog, *words: str) -> AbstractAsyncContextManager[Terminal]:
    command = (sys.executable, "-m", "claudebench", "review", "try", *backlog.address, *words)
    return open_terminal(command, list_variables(backlog), backlog.shop, columns=120, rows=30)


async def _request(backlog: Backlog, task_id: str, *, wanted: bool = True) -> None:
    digest = (await backlog.change(task_id))["digest"]
    await backlog.decide("change.request_preview", task_id, digest=digest, wanted=wanted)


async def _wait_for(backlog: Backlog, task_id: str, field: str, value: object = None) -> dict[str, Any]:
    """Return a preview's status as soon as it has a field, or a value in it."""

    async def read() -> dict[str, Any] | None:
        status = dict(await backlog.client.call("change.get_preview", id=task_id))
        return status if field in status and value in (None, status[field]) else None

    return dict(await eventually(read))


async def test_a_preview_has_what_a_merge_would_give(backlog: Backlog) -> None:
    """That is the user's latest commit, the change and what it builds on, and the setup's output, and no more."""
    await backlog.add("touch base")
    await backlog.add("touch other")
    await backlog.add("touch wanted", dependsOn=["t-1"])
    await land(backlog, setup="echo done > installed")
    (backlog.shop / "own").touch()
    git(backlog.shop, "add", "own")
    git(backlog.shop, "commit", "-m", "Add own")

    code, output = await _try(backlog, "t-3", script="echo $(ls); exit 7")

    assert code == 7
    assert "main with t-1 and t-3 · setup done" in output
    assert "base installed list own wanted" in output
    assert not list_remains(backlog)


async def test_what_cannot_be_merged_cannot_be_tried(backlog: Backlog) -> None:
    """The refusal has the reason, also for a setup that fails only on this combination."""
    await land(backlog, "touch a", "touch b", "touch c", setup="test ! -e c || test -e b || { echo no b; exit 1; }")
    await backlog.reject("t-1")

    assert "t-1 cannot be tried, because it was rejected" in (await _try(backlog, "t-1", script="true"))[1]
    assert "fails on main with t-3" in (await _try(backlog, "t-3", script="true"))[1]
    assert "a shell needs a terminal" in (await backlog.review("try")).err
    assert "main with t-2 and t-3" in (await _try(backlog, script="true"))[1]
    assert not list_remains(backlog)


@in_sandbox
async def test_previews_share_a_port_with_the_users_own_server(backlog: Backlog) -> None:
    """Each has its own address. If the user's server listens on all addresses, a preview gets another port."""
    await land(backlog, "echo one > page", "echo two > other")
    configure(backlog, run=SERVE, sandbox=True)

    with socket.create_server(("127.0.0.1", USUAL_PORT)):
        async with (
            running_review(backlog, "try", "--json", "t-1") as first,
            running_review(backlog, "try", "--json", "t-2") as second,
        ):
            urls = [(await read_page(process))["url"] for process in (first, second)]
            assert [url.rpartition(".")[0] for url in urls] == ["http://127.0.1", "http://127.0.2"]
            assert all(url.endswith(f":{USUAL_PORT}") for url in urls)
            assert await fetch(f"{urls[0]}/page") == "one\n"
            assert await fetch(f"{urls[1]}/other") == "two\n"
            with pytest.raises(OSError, match="404"):
                await fetch(f"{urls[1]}/page")

    with socket.create_server(("0.0.0.0", 0)) as everywhere:
        configure(backlog, run=f"PORT={everywhere.getsockname()[1]}; {SERVE}")
        async with running_review(backlog, "try", "--json", "t-1") as process:
            assert await fetch(f"{(await read_page(process))['url']}/page") == "one\n"


@in_sandbox
async def test_an_application_that_accepts_only_localhost_works(backlog: Backlog) -> None:
    """Its pages load, its forms pass the check of their origin, and its redirects stay in the preview."""
    await _land_application(backlog, ONLY_LOCALHOST)

    async with running_review(backlog, "try", "--json") as process:
        url = (await read_page(process))["url"]
        assert await fetch(url, b"name=Ada", Origin=url) == "/done"


@in_sandbox
async def test_only_the_pages_own_websockets_come_from_localhost(backlog: Backlog) -> None:
    """Other requests keep the preview's address, so that absolute links stay in it. Other sites keep theirs."""
    await _land_application(backlog, ECHO_ORIGIN)

    async with running_review(backlog, "try", "--json") as process:
        url = (await read_page(process))["url"]
        assert await fetch(url, Origin=url) == url
        assert await fetch(url, Origin=url, Upgrade="websocket") == "http://localhost:8000"
        assert await fetch(url, Origin="http://example.com", Upgrade="websocket") == "http://example.com"


@with_and_without_sandbox
async def test_ctrl_c_leaves_nothing(backlog: Backlog, *, sandbox: bool) -> None:
    """No process, folder or ref stays, and the exit code is 0."""
    await land(backlog, "echo one > page")
    configure(backlog, run=f"setsid sleep 1000 & {SERVE}", sandbox=sandbox)

    async with running_review(backlog, "try", "--json") as process:
        assert await fetch(f"{(await read_page(process))['url']}/page") == "one\n"
        family = psutil.Process(process.pid).children(recursive=True)
        process.send_signal(signal.SIGINT)
        assert await process.wait() == 0

    assert has_ended(family)
    assert not list_remains(backlog)


@with_and_without_sandbox
async def test_no_preview_outlives_its_owner(backlog: Backlog, *, sandbox: bool) -> None:
    """After `kill -9` its processes end, and the next preview deletes its worktree, but saves the user's edits."""
    await land(backlog, "echo one > page")
    configure(backlog, run=f"setsid sleep 1000 & {SERVE}", sandbox=sandbox)

    async with running_review(backlog, "try", "--json") as process:
        page = await read_page(process)
        Path(page["worktree"], "page").write_text("edited\n")  # noqa: ASYNC240
        family = psutil.Process(process.pid).children(recursive=True)
    await eventually(lambda: has_ended(family))
    _, output = await _try(backlog, script="true")

    [branch] = list_remains(backlog)
    assert "edits of page are saved on the branch" in output
    assert git(backlog.shop, "show", f"{branch}:page") == "edited"


@with_and_without_sandbox
async def test_a_shell_has_a_terminal_and_its_edits_need_an_answer(backlog: Backlog, *, sandbox: bool) -> None:
    """Ctrl-C ends only the shell's current program. The edits are discarded only after the user has said so."""
    await land(backlog, "echo one > page")
    configure(backlog, sandbox=sandbox)

    async with _on_terminal(backlog) as terminal:
        settings = terminal.settings
        await terminal.has_shown("opens a shell")
        await eventually(lambda: terminal.settings != settings)
        terminal.type("stty size; sh -c 'echo $((6 * 7)); exec sleep 1000'\r")
        await terminal.has_shown("30 120 42")
        await terminal.press("\x03")
        terminal.type("echo edited > page; exit\r")
        await terminal.has_shown("Keep that branch")
        assert list_remains(backlog)
        terminal.type("n\r")
        await terminal.process.wait()
        assert terminal.settings == settings

    assert not list_remains(backlog)


async def test_saved_edits_replace_nothing(backlog: Backlog) -> None:
    """The user's later commits on such a branch stay, and a nested repository keeps its folder."""
    await land(backlog, "touch a")
    await _try(backlog, script="echo generated > notes")
    await _try(backlog, script="echo generated > notes")
    [branch] = list_remains(backlog)
    own_commit = git(backlog.shop, "commit-tree", "-p", branch, "-m", "Continue", "main^{tree}")
    git(backlog.shop, "update-ref", branch, own_commit)

    await _try(backlog, script="echo generated > notes")
    await _try(backlog, script="git init -q library; echo mine > library/code")

    assert git(backlog.shop, "rev-parse", branch) == own_commit
    assert len(list_remains(backlog)) == 3
    assert [file.read_text() for file in backlog.home.glob("shop.worktrees/try-edits-*/library/code")] == ["mine\n"]


@with_and_without_sandbox
async def test_a_preview_ends_with_its_supervisor(backlog: Backlog, *, sandbox: bool) -> None:
    """That includes a process in a session of its own."""
    await land(backlog, "touch a")
    configure(backlog, run=f"setsid sleep 1000 & {SERVE}", sandbox=sandbox)

    async with running_review(backlog, "try", "--json") as process:
        await read_page(process)
        family = psutil.Process(process.pid).children(recursive=True)
        next(child for child in family if "supervisor.py" in " ".join(child.cmdline())).kill()
        await process.wait()

    await eventually(lambda: has_ended(family))
    assert not list_remains(backlog)


async def test_a_guessed_run_command_is_confirmed_and_saved_once_it_serves(backlog: Backlog) -> None:
    """The dashboard can then use it."""
    manage = (
        "# django\nimport http.server, sys\nhttp.server.test(http.server.SimpleHTTPRequestHandler, port=sys.argv[2])"
    )
    (backlog.shop / "manage.py").write_text(manage)
    git(backlog.shop, "add", "manage.py")
    git(backlog.shop, "commit", "-m", "Add the application")
    await land(backlog, "touch a", setup=f"{sys.executable} -m venv --without-pip .venv")

    async with _on_terminal(backlog) as terminal:
        await terminal.has_shown("Use .*manage.py runserver")
        terminal.type("\r")
        await terminal.has_shown(r"http://localhost:\d+ · Ctrl-C ends it")
        terminal.type("\x03")
        await terminal.has_shown("The run command is saved")

    assert "runserver" in (backlog.home / "config/claudebench/projects.toml").read_text()


async def test_a_merge_names_the_setup_if_dependencies_change(backlog: Backlog) -> None:
    """Other merges do not."""
    await land(backlog, "touch a", "echo flask > requirements.txt", setup="echo installing")
    advice = "The merge has changed requirements.txt. To update your checkout, run the setup there: `echo installing`"

    assert (await backlog.change("t-2"))["details"]["setupAdvice"] == advice
    assert "setup" not in (await backlog.review("merge", "t-1", "--yes")).out
    assert advice in (await backlog.review("merge", "t-2", "--yes")).out


async def test_a_requested_preview_runs_once_until_it_is_no_longer_wanted(backlog: Backlog) -> None:
    """It waits for an executor, two executors start one, and it ends on request or with the decision on its change."""
    await land(backlog, "echo one > page", "echo two > other")
    configure(backlog, run=f"echo started >> ~/starts; echo TOKEN=ghp_{'a1B2' * 9}; {SERVE}")
    await _request(backlog, "t-1")
    await _request(backlog, "t-1")

    async with running_review(backlog, "show", "--web"), running_review(backlog, "show", "--web"):
        status = await _wait_for(backlog, "t-1", "urls")
        assert await fetch(f"{status['urls'][0]}/page") == "one\n"
        assert "TOKEN=" in status["log"]
        assert "a1B2a1B2" not in status["log"]
        assert (backlog.home / "starts").read_text() == "started\n"
        await _request(backlog, "t-2")
        await _wait_for(backlog, "t-2", "urls")

        await _request(backlog, "t-1", wanted=False)
        await backlog.request_merge("t-2")
        for task_id in ("t-1", "t-2"):
            assert "problem" not in await _wait_for(backlog, task_id, "state", "ended")
        assert not list_remains(backlog)


async def test_a_requested_preview_is_marked_when_a_merge_would_differ(backlog: Backlog) -> None:
    """That happens when the user sends back a change that it builds on."""
    await backlog.add("touch base")
    await backlog.add("touch wanted", dependsOn=["t-1"])
    await land(backlog)
    configure(backlog, run=SERVE)
    await _request(backlog, "t-2")

    async with running_review(backlog, "show", "--web"):
        assert "isOutdated" not in await _wait_for(backlog, "t-2", "urls")
        await backlog.reject("t-1")
        await _wait_for(backlog, "t-2", "isOutdated")


async def test_a_requested_preview_shows_why_it_has_ended(backlog: Backlog) -> None:
    """That can be a missing or failing run command, or a killed executor, after which the next one cleans up."""
    await land(backlog, "touch a")

    async with running_review(backlog, "show", "--web") as executor:
        await _request(backlog, "t-1")
        assert "no run command is saved" in (await _wait_for(backlog, "t-1", "state", "ended"))["problem"]
        configure(backlog, run="echo no database; exit 3")
        await _request(backlog, "t-1")
        status = await _wait_for(backlog, "t-1", "state", "ended")
        assert status["problem"].endswith("exited with 3")
        assert status["log"] == "no database\n"
        configure(backlog, run=SERVE)
        await _request(backlog, "t-1")
        await _wait_for(backlog, "t-1", "urls")
        family = psutil.Process(executor.pid).children(recursive=True)

    await eventually(lambda: has_ended(family))
    assert "urls" not in await _wait_for(backlog, "t-1", "problem", "the process that ran it has ended")
    async with running_review(backlog, "show", "--web"):
        await eventually(lambda: not list_remains(backlog))


async def test_only_the_user_requests_previews_and_only_a_few(backlog: Backlog) -> None:
    """An agent's credentials, an outdated page and a fifth preview are refused."""
    await land(backlog, *[""] * 5)
    digest = (await backlog.change("t-1"))["digest"]

    with pytest.raises(Unauthorized):
        await backlog.client.call("change.request_preview", id="t-1", digest=digest)
    with pytest.raises(Conflict):
        await backlog.decide("change.request_preview", "t-2", digest=digest)
    for number in range(1, 5):
        await _request(backlog, f"t-{number}")
    with pytest.raises(LimitReached, match="t-4"):
        await _request(backlog, "t-5")
    await _request(backlog, "t-1", wanted=False)
    await _request(backlog, "t-5")
