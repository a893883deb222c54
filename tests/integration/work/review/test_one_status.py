"""The terminal, the dashboard and the board have the same words for a change."""

from __future__ import annotations

import re
from html import unescape
from typing import TYPE_CHECKING, Any
from uuid import uuid4

import pytest
import pytest_asyncio
from tests.integration.command_line import run_command
from tests.support.pages import read_page
from tests.support.sample_changes import add_landed, begin_task, record_outcome, report_change, sample_change

from claudebench.cli.client import TerminalClient
from claudebench.cli.screen.pages import read_problems, read_status_lines, read_tasks
from claudebench.testing import serve
from claudebench.work.model import TaskStage
from claudebench.work.review.status import STATUS_TABLE, ChangeStatus

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping
    from pathlib import Path

    from claudebench.testing import RawClient, Server

pytestmark = pytest.mark.asyncio(loop_scope="session")
FINDING = {"fingerprint": "f" * 32, "place": "deploy.py", "line": 3, "kind": "a GitHub token"}


@pytest.fixture
def workspace() -> str:
    """The name of a new workspace."""
    return uuid4().hex


@pytest_asyncio.fixture(loop_scope="session")
async def client(shared: Server, workspace: str) -> AsyncIterator[RawClient]:
    """A client of that workspace, with the rights of its user."""
    async with shared.client(workspace=workspace, token=shared.operator_token) as client:
        yield client


async def add_changes(client: RawClient) -> dict[str, ChangeStatus]:
    """Add a task for each of many statuses, and return the statuses by task."""
    statuses = []
    for status, outcome in (
        (ChangeStatus.LANDED, ""),
        (ChangeStatus.APPROVED, ""),
        (ChangeStatus.MERGED, "merged"),
        (ChangeStatus.SET_ASIDE, "set_aside"),
        (ChangeStatus.PROBABLY_MERGED, "probably_merged"),
    ):
        statuses.append(status)
        await add_landed(client, f"Task {len(statuses)}", sample_change())
        if outcome:
            await record_outcome(client, f"t-{len(statuses)}", outcome)
    await client.call("change.approve", id="t-2", digest=(await client.call("change.get", id="t-2"))["digest"])
    for status, state, is_repair in (
        (ChangeStatus.WORKING, "working", False),
        (ChangeStatus.REPAIRING, "working", True),
        (ChangeStatus.QUEUED, "queued", False),
        (ChangeStatus.CHECKING, "checking", False),
    ):
        statuses.append(status)
        await report_change(client, await begin_task(client, "Run"), state, isRepair=is_repair)
    for status, kind, findings in (
        (ChangeStatus.QUESTION, "question", []),
        (ChangeStatus.STOPPED, "question", [FINDING]),
        (ChangeStatus.NO_CHANGE, "no change", []),
    ):
        statuses.append(status)
        held = await begin_task(client, "Ask")
        await report_change(client, held, "working", findings=findings)
        await client.call("task.ask", **held, question="Why?", kind=kind)
    statuses.append(ChangeStatus.SENT_BACK)
    await add_landed(client, "Reject", sample_change())
    await client.call("change.reject", id=f"t-{len(statuses)}", reason="Again")
    return {f"t-{number}": status for number, status in enumerate(statuses, 1)}


def find_text(pattern: str, html: str) -> str:
    """Return the first group of a pattern's first match, in lower case."""
    match = re.search(pattern, html, re.DOTALL)
    assert match, pattern
    return unescape(match[1]).lower()


async def test_all_screens_have_the_same_words(
    shared: Server, client: RawClient, workspace: str, tmp_path: Path
) -> None:
    """Review in the terminal and in the browser, the task's page, the board and Now agree on each change."""
    statuses = await add_changes(client)
    variables = {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": workspace}
    board = await read_page(client, f"/w/{workspace}/tasks?view=board")
    now = await read_page(client, f"/w/{workspace}/")

    for id_, status in statuses.items():
        printed = (await run_command(tmp_path, "review", id_, environment=variables)).out
        review = await read_page(client, f"/w/{workspace}/review?id={id_}")
        task_page = await read_page(client, f"/w/{workspace}/tasks/{workspace}/{id_}")
        shown = {
            "terminal": find_text(rf"{id_} +(.+?)  ", printed),
            "review": find_text(rf'<b>{id_}</b> <span class="wide">(.*?)<', review),
            "task": find_text(r'<dd id="status">(.*?)<', task_page),
            "board": find_text(rf'id="card-{workspace}-{id_}".*?class="tag">(.*?)<', board),
        }
        assert shown == dict.fromkeys(shown, status.words), id_
        if status.traits.waits_for_review:
            assert f'/review?id={id_}">1 {status.words}<' in now
        elif status.heading is ChangeStatus.NOT_FINISHED:
            assert find_text(rf"<h3>([^<]*) <span(?:(?!<h3>).)*/{id_}\"", now) == status.words
        elif status in {ChangeStatus.QUESTION, ChangeStatus.STOPPED, ChangeStatus.NO_CHANGE}:
            assert f"<b>{id_}</b> {status.words}:" in now


async def test_the_task_commands_have_the_same_words(
    shared: Server, client: RawClient, workspace: str, tmp_path: Path
) -> None:
    """`task list`, `task get` and `task why` add the change's status to the task's."""
    statuses = await add_changes(client)
    variables = {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": workspace}

    listed = (await run_command(tmp_path, "task", "list", environment=variables)).out
    got = (await run_command(tmp_path, "task", "get", "t-1", environment=variables)).out
    explained = (await run_command(tmp_path, "task", "why", "t-1", environment=variables)).out

    shown = dict(re.findall(r"^(t-\d+)\t\w+, (.+?)\t", listed, re.MULTILINE))
    assert shown == {id_: status.words for id_, status in statuses.items()}
    assert find_text(r"\nchange\s+(\w+)", got) == ChangeStatus.LANDED.words
    assert find_text(r"\nChange: (\w+)", explained) == ChangeStatus.LANDED.words


async def test_the_home_screen_has_the_same_words(tmp_path: Path) -> None:
    """Its page of open tasks and its alerts name what a task waits for as review does."""
    async with serve(tmp_path / "data") as server, server.client() as worker:
        await worker.call("task.ask", **await begin_task(worker, "Ask"), question="It works.", kind="no change")

        with TerminalClient(server.url) as terminal:
            (alert,) = read_status_lines(terminal).alerts
            (row,) = read_tasks(terminal).rows

    assert alert.startswith(f"t-1 {ChangeStatus.NO_CHANGE.words}: It works; to answer")
    assert "to close it as done: claudebench task answer t-1 --accept" in alert
    assert row[-1] == ChangeStatus.NO_CHANGE.words


class OlderServerClient(TerminalClient):
    """A client that receives `problem.list` as it was before changes had a status."""

    def call(self, method: str, metadata: Mapping[str, Any] | None = None, /, **params: Any) -> Any:
        """Return the server's reply without the newer fields."""
        reply = super().call(method, metadata, **params)
        del reply["changeGroups"]
        for task in reply["asking"]:
            del task["status"]
        return reply


async def test_the_problems_of_an_older_server_are_read_in_part(tmp_path: Path) -> None:
    """After an update, `status` still shows the kinds of problem that have not changed."""
    async with serve(tmp_path / "data") as server, server.client() as worker:
        await worker.call("task.ask", **await begin_task(worker, "Ask"), question="Why?")
        await worker.call("task.fail", **await begin_task(worker, "Fail"), error="It broke")

        with OlderServerClient(server.url) as terminal:
            problems = read_problems(terminal, limit=1)

    assert [task.id for task in problems.tasks] == ["t-2"]
    assert problems.asking == []


async def test_a_closed_report_of_a_merge_leaves_review(client: RawClient, workspace: str) -> None:
    """A dropped change that the target has is merged anyway, until a second drop closes it."""
    await add_landed(client, "Is merged by hand", sample_change())
    task_page = f"/w/{workspace}/tasks/{workspace}/t-1"
    await client.call("change.drop", id="t-1", digest=(await client.call("change.get", id="t-1"))["digest"])
    await record_outcome(client, "t-1", "merged")
    reported = await read_page(client, task_page)
    (group,) = (await client.call("problem.list"))["changeGroups"]
    assert group["status"] == ChangeStatus.MERGED_ANYWAY

    await client.call("change.drop", id="t-1")

    closed = await read_page(client, task_page)
    shown = [find_text(r'<dd id="status">(.*?)<', page) for page in (reported, closed)]
    assert shown == [ChangeStatus.MERGED_ANYWAY.words, ChangeStatus.MERGED.words]


async def test_a_session_learns_which_changes_wait_for_review(client: RawClient) -> None:
    """`list_tasks` names them, although their tasks are completed."""
    for text in ("Add a footer", "Add a header"):
        await add_landed(client, text, sample_change())

    assert (await client.call("session.list_tasks"))["review"].startswith("t-1 and t-2 wait for review.")


async def test_the_board_keeps_unreviewed_work_out_of_completed(client: RawClient, workspace: str) -> None:
    """Only merged work and tasks without a change are completed."""
    await add_landed(client, "Waits", sample_change())
    await add_landed(client, "Is merged", sample_change())
    await record_outcome(client, "t-2", "merged")
    await client.call("task.complete", **await begin_task(client, "Has no change"))

    board = await read_page(client, f"/w/{workspace}/tasks?view=board")

    for column, ids in {"review": {"t-1"}, "completed": {"t-2", "t-3"}}.items():
        section = find_text(rf'id="column-{column}"(.*?)</section>', board)
        assert set(re.findall(r'id="card-\w+-(t-\d+)"', section)) == ids
        assert f'<span class="n">{len(ids)}</span>' in section


@pytest.mark.parametrize(("fields", "is_repair"), [({"isRepair": False}, False), ({}, True)])
async def test_a_repair_is_a_stated_fact(client: RawClient, fields: dict[str, bool], *, is_repair: bool) -> None:
    """A reason makes a change a repair only in the record of an older build, which has stated nothing."""
    await report_change(client, await begin_task(client, "Add a"), "working", reason="has a reason", **fields)

    assert (await client.call("change.get", id="t-1")).get("isInRepair", False) is is_repair


async def test_each_status_has_its_own_words() -> None:
    """A new status needs a row in the table."""
    assert set(ChangeStatus) - set(STATUS_TABLE) == set()
    assert len({status.words for status in ChangeStatus}) == len(ChangeStatus)


async def test_the_live_screen_has_the_same_words() -> None:
    """A worker shows more steps than there are statuses. Those that are a status have its words."""
    shared_names = TaskStage.__members__.keys() & ChangeStatus.__members__.keys()

    assert shared_names
    for name in shared_names:
        assert TaskStage[name].label == ChangeStatus[name].words
