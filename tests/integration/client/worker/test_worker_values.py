"""Declarations of functions, and the way of their arguments and results."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import StrEnum
from functools import partial, wraps
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal, assert_type
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import msgspec
import pydantic
import pytest
from django.utils.safestring import SafeString
from tests.integration.client.worker import values_program
from tests.integration.client.worker.test_worker import running
from tests.support.sample_tasks import make_job
from tests.support.tables import for_each_row

from claudebench import FailTask, Job, ReleaseTask, TaskFailed, Worker
from claudebench.base.machine.workspace import find_workspace
from claudebench.client.worker import task_function
from claudebench.testing import eventually

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from fractions import Fraction

    from claudebench.testing import Server

in_event_loop = pytest.mark.asyncio(loop_scope="session")


class Colour(StrEnum):
    """An enum whose values equal their text."""

    RED = "red"


class Order(pydantic.BaseModel, strict=True):
    """A model whose JSON has other names than its fields."""

    due: date = pydantic.Field(alias="dueOn")


class Login(pydantic.BaseModel):
    """A model that hides a field in its JSON."""

    password: pydantic.SecretStr


@dataclass(eq=False)
class Parcel:
    """A dataclass that contains a model, and a field without a type."""

    order: Order
    note: Any = None


class Point(msgspec.Struct):
    """A struct."""

    x: Decimal


ORDER = Order(dueOn=date(2027, 1, 2))
ARRIVING: list[tuple[Any, Any]] = [
    (Decimal, Decimal("1.10")),
    (bytes, b"\0\xff"),
    (datetime, datetime.fromisoformat("2027-01-02T03:04:05.000006")),
    (timedelta, timedelta(days=1, microseconds=1)),
    (UUID, UUID(int=7)),
    (Path, Path("a/b")),
    (Colour, Colour.RED),
    (set[int], {1}),
    (tuple[int, Decimal], (1, Decimal(2))),
    (dict[int, list[UUID | None]], {2: [None], 1: [UUID(int=1)]}),
    (int, 2**70),
    (list[Order] | None, [ORDER]),
    (Login | Order, ORDER),
    (Parcel | Point, Point(Decimal(1))),
    (Parcel, Parcel(ORDER)),
    ("Sequence[Point]", [Point(Decimal(1))]),
    ("Fraction | int", 1),
    (Any, {"a": [1, 1.0, True, None]}),
]


@pytest.fixture
def worker(shared: Server) -> Worker:
    """A worker in a new workspace."""
    return Worker("tester", concurrency=4, url=shared.url, workspace=uuid4().hex)


def declare_echo(worker: Worker, annotation: Any, received: list[Any]) -> task_function.TaskFunction[..., Any, Any]:
    """Declare a function that notes and returns a value of this type."""

    def echo(_job: Job, value: Any) -> Any:
        received.append(value)
        return value

    echo.__annotations__ |= {"value": annotation, "return": annotation}
    return worker.task(f"echo{len(worker._functions)}")(echo)


@in_event_loop
async def test_values_arrive_as_they_were_sent(worker: Worker) -> None:
    """A function receives its argument, and the caller its result, as the type in the annotation."""
    received: list[Any] = []
    functions = [declare_echo(worker, annotation, received) for annotation, _ in ARRIVING]
    async with running(worker):
        results = [
            await (await function.enqueue_async(value)).result_async(timeout_s=60)
            for function, (_, value) in zip(functions, ARRIVING, strict=True)
        ]
    assert repr(received) == repr(results) == repr([value for _, value in ARRIVING])


@for_each_row(
    ("annotation", "value", "error"),
    [
        (Any, Decimal(1), r"\(Decimal becomes str\); .* annotate the parameter"),
        (Any, b"a", "bytes becomes str"),
        (Any, [(1, 2)], "tuple becomes list"),
        (Any, {1: 2}, "int becomes str"),
        (Any, {(1, 2): 3}, "is not JSON"),
        (dict[str, Any], {"colour": Colour.RED}, "Colour becomes str"),
        (Parcel, Parcel(ORDER, Colour.RED), "Colour becomes str"),
        (Decimal, "1.10", "str becomes Decimal"),
        (Decimal, 0.5, "float becomes Decimal"),
        (str | Decimal, Decimal(1), "Decimal becomes str"),
        (int, "1", "Expected `int`, got `str`"),
        (Annotated[int, msgspec.Meta(gt=0)], 0, ">= 1"),
        (Login, Login(password=pydantic.SecretStr("a")), "its content changes"),
        (Worker, Worker(), "is not JSON: objects of type Worker"),
        ("Fraction | Decimal", Decimal(1), "'Fraction' is not defined.*outside `if TYPE_CHECKING:`"),
    ],
)
def test_a_value_that_would_change_is_refused(annotation: Any, value: Any, error: str) -> None:
    """The error names the argument and the change."""
    with pytest.raises(TypeError, match=f"the argument value of echo0 .*{error}"):
        declare_echo(Worker(), annotation, []).request(value)


@for_each_row(("annotation", "value", "sent"), [(Colour, "red", b'"red"'), (Decimal, 0, b"0")])
def test_an_equal_plain_value_is_accepted(annotation: Any, value: Any, sent: bytes) -> None:
    """A row of Django has text in a field with choices, and a new row has the default 0 in a decimal field."""
    assert bytes(declare_echo(Worker(), annotation, []).request(value)["arguments"]["value"]) == sent


@for_each_row(
    ("keywords", "error"),
    [
        ({"requires": "gpu"}, "'gpu' is not a list of strings"),
        ({"depends_on": [task_function.EnqueuedTask("t-1", Worker())]}, r"depends_on=\[task.id]"),
        ({"delay_s": timedelta(seconds=1)}, "call total_seconds"),
        ({"valeu": 1}, r"echo0\(value\): .*'valeu'"),
    ],
)
def test_a_wrong_call_is_explained(keywords: dict[str, Any], error: str) -> None:
    """The error states the correct form, and a single role is not split into its letters."""
    with pytest.raises(TypeError, match=error):
        declare_echo(Worker(), int, []).request(1, **keywords)


def test_equal_values_are_accepted() -> None:
    """An integer for a float, a subclass of dict, a time in a repeated hour and a default of None are not refused."""

    @Worker().task
    def plan(_job: Job, /, share: float, counts: dict[str, int], note: str = None, **times: datetime) -> None:  # type: ignore[assignment]  # noqa: RUF013
        """Do nothing."""

    repeated = datetime(2027, 10, 31, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
    arguments = plan.request(1, Counter("a"), None, at=repeated)["arguments"]
    expected = {"share": 1, "counts": {"a": 1}, "note": None, "at": "2027-10-31T02:30:00+02:00"}
    assert msgspec.json.decode(msgspec.json.encode(arguments)) == expected


def test_a_subclass_arrives_as_the_annotated_type() -> None:
    """The choices and the rendered templates of Django are accepted for a `str`."""
    echo = declare_echo(Worker(), str | None, [])
    sent = [bytes(echo.request(value)["arguments"]["value"]) for value in (Colour.RED, SafeString("<b>"))]
    assert sent == [b'"red"', b'"<b>"']


def test_a_secret_in_a_field_is_not_shown() -> None:
    """Neither the text of a task nor the error of a model repeats it."""
    assert declare_echo(Worker(), Any, []).request([{"password": "hunter2"}])["text"] == "echo0(value=***)"
    with pytest.raises(FailTask, match="Field required") as failure:
        declare_echo(Worker(), Login, []).run_in_process(make_job(arguments={"value": {"token": "hunter2"}}))
    assert "hunter2" not in str(failure.value)


@in_event_loop
async def test_plain_json_of_other_programs_is_converted(worker: Worker) -> None:
    """Arguments of `task.create` are converted too, and one that does not match fails the task at once."""
    received: list[Any] = []
    declare_echo(worker, Decimal, received)
    call = worker.async_client.call
    async with running(worker):
        for value in ("1.10", [1]):
            created = await call("task.create", text="echo", type="echo0", arguments={"value": value})
            task = await call("task.wait", id=created["id"], timeoutMs=60_000)
    assert received == [Decimal("1.10")]
    assert (task["status"], task["attempts"]) == ("failed", 1)
    assert "the argument value of echo0 does not match its annotation" in task["error"]


def test_values_reach_a_process(shared: Server) -> None:
    """A process converts values, and finds a function that is async or is not stored under its own name."""
    workspace = uuid4().hex
    sender = Worker(url=shared.url, workspace=workspace)
    triple = sender.task("triple")(values_program.triple)
    reverse = sender.task(values_program.reverse)
    environment = os.environ | {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": workspace}
    with subprocess.Popen([sys.executable, values_program.__file__], env=environment) as process, sender.client:
        try:
            assert str(triple.enqueue(Decimal("1.10")).result(timeout_s=60)) == "3.30"
            assert reverse.enqueue(b"ab").result(timeout_s=60) == b"ba"
        finally:
            process.terminate()


async def double(_job: Job, amount: Decimal) -> Decimal:
    """Be wrapped in several ways."""
    return 2 * amount


def wrap(call: Callable[[Any], Any]) -> Callable[..., Any]:
    """Return a plain wrapper that passes the coroutine of `double` to `call`."""
    return wraps(double)(lambda *args, **arguments: call(double(*args, **arguments)))


class Doubler:
    """An object that can be called, and has a method."""

    async def __call__(self, _job: Job, amount: Decimal) -> Decimal:
        """Double an amount."""
        return 2 * amount

    def method(self, _job: Job, amount: Decimal) -> Decimal:
        """Double an amount."""
        return 2 * amount


@in_event_loop
async def test_any_callable_can_be_declared(worker: Worker) -> None:
    """Wrappers, objects, methods and functions that are declared already do their tasks."""
    kinds: list[Any] = [wrap(lambda same: same), wrap(asyncio.run), partial(double), Doubler(), Doubler().method]
    functions = [worker.task(f"kind{number}")(each) for number, each in enumerate([*kinds, worker.task(double)])]
    async with running(worker):
        tasks = [await function.enqueue_async(Decimal(2)) for function in functions]
        assert [await task.result_async(timeout_s=60) for task in tasks] == [Decimal(4)] * 6
    assert [function.type for function in functions] == [f"kind{number}" for number in range(6)]


def test_a_wrong_declaration_fails_where_it_is_written() -> None:
    """What cannot do tasks is refused by the decorator."""

    def add(one: int, other: int) -> int:
        return one + other

    def generate(_job: Job) -> Any:
        yield

    wrong: list[tuple[Any, str]] = [
        (add, "add `job` before `one"),
        (generate, "a generator"),
        (Doubler, "a class"),
        (Doubler(), "has no name"),
        (Doubler.method, "a method needs its object"),
        (classmethod(double), "not a callable"),  # type: ignore[arg-type]
        (lambda *_, **__: None, "cannot be a type"),
    ]
    for function, error in wrong:
        with pytest.raises((TypeError, ValueError), match=error):
            Worker().task(function)


def check_types(worker: Worker, fraction: Fraction, numbers: Sequence[int]) -> None:
    """Never run: mypy checks these lines, and reports an `ignore` that is not needed."""
    plain = worker.task(Doubler().method)
    in_loop = worker.task("double", retries=1)(double)
    assert_type(plain.options(delay_s=1).enqueue(amount=Decimal(1)).result(), Decimal)
    assert_type(in_loop.enqueue(Decimal(1)).result(), Decimal)
    assert_type(worker.task(double).enqueue_many([])[0].result(), Decimal)
    assert_type(asyncio.run(in_loop(None, Decimal(1))), Decimal)
    assert_type(asyncio.run(asyncio.run(plain.enqueue_async(Decimal(1))).result_async()), Decimal)
    plain.enqueue(fraction)  # type: ignore[arg-type]
    in_loop.enqueue(Decimal(1), numbers=numbers)  # type: ignore[call-arg]


def declare_old_mail(worker: Worker) -> None:
    """Declare the version of a function from before a deploy."""

    @worker.task
    async def mail(_job: Job, to: Literal["ada"]) -> str:
        return to


def declare_new_mail(old: Worker) -> tuple[Worker, task_function.TaskFunction[..., Any, str]]:
    """Return a worker in the same workspace, whose function has a new parameter and accepts a new value."""
    worker = Worker(url=old.client.url, workspace=old.client.workspace)

    @worker.task(retries=0)
    async def mail(job: Job, to: Literal["ada", "eve"], locale: str = "en") -> str:
        return f"{to} {locale} {job.attempt}"

    return worker, mail


@in_event_loop
async def test_a_new_argument_waits_for_a_newer_worker(worker: Worker, caplog: pytest.LogCaptureFixture) -> None:
    """An old worker releases such tasks with one warning and does others, and a new one gets their first attempt."""
    declare_old_mail(worker)
    newer, mail = declare_new_mail(worker)
    tasks = [await mail.enqueue_async("ada", locale="de"), await mail.enqueue_async("eve")]

    async def are_released() -> bool:
        return all([(await worker.async_client.call("task.get", id=task.id)).get("releases") for task in tasks])

    async with running(worker):
        assert await (await mail.enqueue_async("ada")).result_async(timeout_s=60) == "ada"
        await eventually(are_released)
    async with running(newer):
        assert [await task.result_async(timeout_s=60) for task in tasks] == ["ada de 1", "eve en 1"]
    assert caplog.text.count("wait for a newer worker") == 1


class Paint(pydantic.BaseModel, extra="forbid", populate_by_name=True):
    """A model that refuses unknown fields, and has two names for its own."""

    colour: Colour = pydantic.Field(alias="color")


@for_each_row(
    ("annotation", "known", "new"),
    [
        (list[Point], [{"x": 1}], [{"x": 1}, {"x": 1, "y": 2}]),
        (Parcel, {"order": {"dueOn": "2027-01-02"}}, {"order": {"dueOn": "2027-01-02", "express": True}}),
        (Paint, {"colour": "red"}, {"color": "red", "litres": 1}),
        (Paint, {"color": "red"}, {"color": "blue"}),
    ],
)
def test_a_new_field_waits_for_a_newer_worker(annotation: Any, known: Any, new: Any) -> None:
    """An old worker neither drops a field nor fails because of a field or its value."""
    echo = declare_echo(Worker(), annotation, [])
    assert echo.run_in_process(make_job(arguments={"value": known}))
    with pytest.raises(ReleaseTask):
        echo.run_in_process(make_job(id="t-1", arguments={"value": new}))


@in_event_loop
async def test_an_argument_that_no_worker_accepts_fails(worker: Worker, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error names the argument, and not the limit of releases."""
    monkeypatch.setattr(task_function, "DEPLOY_DELAY_MAX_S", 0)
    declare_old_mail(worker)
    async with running(worker):
        arguments = {"to": "ada", "locale": "de"}
        created = await worker.async_client.call("task.create", text="mail", type="mail", arguments=arguments)
        with pytest.raises(TaskFailed, match="has no parameter 'locale', and no newer worker"):
            await task_function.EnqueuedTask(created["id"], worker).result_async(timeout_s=60)


def test_a_worker_keeps_the_directory_of_its_creation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A client that is first used in another directory has the workspace and the token file of the former one."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.delenv("CLAUDEBENCH_WORKSPACE", raising=False)
    subprocess.run(["git", "init", "--quiet", tmp_path / "shop"], check=True)
    (tmp_path / "shop" / "token").write_text("secret")
    monkeypatch.chdir(tmp_path / "shop")
    worker = Worker(url="http://127.0.0.1:1", token_file="token")
    monkeypatch.chdir(tmp_path)
    assert worker.client.workspace == find_workspace(tmp_path / "shop") != ""
    assert worker.client.options()["token"] == "secret"
