"""Skips the tests of the sandbox on machines where it cannot start."""

from __future__ import annotations

import pytest

from claudebench.work.programs.sandbox.bubblewrap import find_sandbox_problem

PROBLEM = find_sandbox_problem()
needs_sandbox = pytest.mark.skipif(bool(PROBLEM), reason=PROBLEM)
