"""Jobs, and the processes that run them."""

import multiprocessing

import msgspec
import pytest
from tests.support.sample_tasks import make_job

from claudebench import Job, ReleaseTask, Worker
from claudebench.client.worker.job import OUTPUT_CALL_MAX
from claudebench.client.worker.processes import _finish, _run_job


@Worker("tester", url="http://127.0.0.1:1", workspace="").task(process=True)
def delay(_job: Job) -> None:
    """Release the task for an hour."""
    raise ReleaseTask(3600)


def test_a_report_fits_into_a_request() -> None:
    """Output that JSON must escape is sent in more parts, and completely."""
    job = make_job(id="t-1", epoch=1)
    text = "\x1b[0m" * 30_000
    job.log(text)
    reports = []
    while report := job.take_report():
        assert report.output
        reports.append(report.output.text)

    assert "".join(reports) == text + "\n"
    assert max(len(msgspec.json.encode(each)) for each in reports) <= OUTPUT_CALL_MAX


def test_a_function_in_a_process_releases_its_task_with_a_delay() -> None:
    """The delay of `ReleaseTask` reaches the worker."""
    with pytest.raises(ReleaseTask) as release:
        _finish(*_run_job(make_job(id="t-1", epoch=1), list(delay.address)))

    assert release.value.delay_s == 3600


def test_a_process_that_imports_a_program_runs_no_worker(monkeypatch: pytest.MonkeyPatch) -> None:
    """`run` returns at once where `multiprocessing` imports the program, also for a pool that a function uses."""
    monkeypatch.setattr(multiprocessing.current_process(), "_inheriting", True, raising=False)

    Worker("tester").run()


def test_a_direct_call_needs_no_job() -> None:
    """A function that logs and reports progress can be called with None, and a given job arrives unchanged."""

    @Worker("tester", url="http://127.0.0.1:1", workspace="").task
    def count(job: Job, rows: int) -> tuple[str, str, int, bool, int]:
        job.log("counting")
        job.progress(0.5)
        return job.id, job.type, job.attempt, job.cancelled, rows

    assert count(None, 3) == ("t-0", "count", 1, False, 3)
    assert count(make_job(id="t-7", attempts=2), rows=3) == ("t-7", "", 2, False, 3)
