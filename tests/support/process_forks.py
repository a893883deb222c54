"""The fork server of `multiprocessing`, for tests that run a function in another process.

A process has only one, so this list names the modules of all tests. Any other module is imported by each fork again.
"""

from __future__ import annotations

import multiprocessing

FORKS = multiprocessing.get_context("forkserver")
FORKS.set_forkserver_preload(["tests.integration.limited_callers", "tests.integration.switchover_worker"])
