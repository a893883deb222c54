"""One test for a whole table, because pytest needs more time for a test than for most rows."""

from __future__ import annotations

import inspect
from contextlib import contextmanager
from functools import wraps
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    TestFunction = Callable[..., Any]
    Failures = list[tuple[dict[str, Any], BaseException]]

SHOWN = 300  # characters of a row and of its error


def for_each_row(names: str | tuple[str, ...], values: Iterable[Any]) -> Callable[[TestFunction], TestFunction]:
    """Run a test with each row of a table, and report every row that fails.

    The parameters are those of `pytest.mark.parametrize`, but all rows belong to one test and share its fixtures.
    """
    columns = (names,) if isinstance(names, str) else names
    rows = [dict(zip(columns, (each,) if isinstance(names, str) else each, strict=True)) for each in values]
    assert rows, "the table is empty"

    def decorate(test: TestFunction) -> TestFunction:
        def run(**fixtures: Any) -> None:
            failures: Failures = []
            for row in rows:
                with recorded(failures, row):
                    test(**fixtures, **row)
            report(failures, len(rows))

        async def run_async(**fixtures: Any) -> None:
            failures: Failures = []
            for row in rows:
                with recorded(failures, row):
                    await test(**fixtures, **row)
            report(failures, len(rows))

        signature = inspect.signature(test)
        fixtures = [each for name, each in signature.parameters.items() if name not in columns]
        combined: Any = wraps(test)(run_async if inspect.iscoroutinefunction(test) else run)
        combined.__signature__ = signature.replace(parameters=fixtures)
        return combined  # type: ignore[no-any-return]

    return decorate


@contextmanager
def recorded(failures: Failures, row: dict[str, Any]) -> Iterator[None]:
    """Record the error of a row, so that the next one runs."""
    try:
        yield
    except (Exception, pytest.fail.Exception) as error:  # noqa: BLE001 - `report` raises it
        failures.append((row, error))


def report(failures: Failures, total: int) -> None:
    """Raise an error that names all failed rows. pytest shows its cause, the first failure, in full."""
    if failures:
        lines = [f"- {str(row)[:SHOWN]}\n  {f'{type(error).__name__}: {error}'[:SHOWN]}" for row, error in failures]
        raise AssertionError("\n".join([f"{len(failures)} of {total} rows failed:", *lines])) from failures[0][1]
