"""The option `--workers` of this suite loses no failure."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
CONFTEST = """
import pytest

def pytest_addoption(parser):
    parser.addoption("--workers", type=int)

@pytest.fixture(scope="session")
def broken_end():
    yield
    raise ValueError
"""


@pytest.mark.soak
@pytest.mark.skipif(sys.platform != "linux", reason="scripts/test uses the option only on Linux")
@pytest.mark.parametrize(
    ("source", "shown"),
    [
        ("def test_it(): print('its', 'output'); assert False", ("1 failed, 1 passed", "its output")),
        ("def test_it(): __import__('os')._exit(0)", ("a worker ended with 0 in", "test_bad.py")),
        ("def test_it(broken_end): pass", ("a worker ended with 1 outside a file",)),
    ],
    ids=["test", "exit", "fixture"],
)
def test_a_failure_in_a_worker_fails_the_run(tmp_path: Path, source: str, shown: tuple[str, ...]) -> None:
    """The run fails and shows the reason if a test fails, if it ends its worker, or if a fixture cannot end."""
    for name, text in {"conftest": CONFTEST, "test_good": "def test_it(): pass", "test_bad": source}.items():
        (tmp_path / f"{name}.py").write_text(text)
    options = ("--disable-plugin-autoload", "-p", "tests.support.workers", "--workers=2", f"--rootdir={tmp_path}")

    run = subprocess.run(
        [sys.executable, "-m", "pytest", *options, tmp_path], cwd=ROOT, capture_output=True, text=True, check=False
    )

    assert run.returncode == pytest.ExitCode.TESTS_FAILED
    assert [each for each in shown if each not in run.stdout] == []
