"""The programs of the page about workers, as printed."""

from __future__ import annotations

import asyncio
import os
import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING
from uuid import uuid4

import pytest

if TYPE_CHECKING:
    from claudebench.testing import Server

PAGE = Path(__file__).parents[2] / "docs" / "how-to" / "workers.md"


@pytest.mark.asyncio(loop_scope="session")
async def test_the_first_worker_of_the_page_runs(shared: Server, tmp_path: Path) -> None:
    """The first program runs a task that the second one creates, and the second one prints the result."""
    worker_program, last_lines, caller_program, *_ = re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
    (tmp_path / "images.py").write_text(worker_program + last_lines)
    (tmp_path / "call.py").write_text(caller_program)
    environment = os.environ | {"CLAUDEBENCH_URL": shared.url, "CLAUDEBENCH_WORKSPACE": uuid4().hex}
    worker = await asyncio.create_subprocess_exec(sys.executable, "images.py", cwd=tmp_path, env=environment)
    try:
        caller = await asyncio.create_subprocess_exec(
            sys.executable, "call.py", cwd=tmp_path, env=environment, stdout=asyncio.subprocess.PIPE
        )
        printed, _ = await caller.communicate()
    finally:
        worker.terminate()
        await worker.wait()
    assert printed.decode() == "t-1 {'width': 640}\n"
