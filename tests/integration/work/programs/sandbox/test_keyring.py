"""A sandbox cannot use the kernel's keyrings, which belong to a user and not to a namespace."""

from __future__ import annotations

import ctypes
import os
import sys
from typing import TYPE_CHECKING

import pytest
from tests.integration.repositories import scratch_repository
from tests.integration.work.programs.sandbox.test_confinement import run, task

from claudebench.work.programs.sandbox.entry import KEYCTL

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.needs("bwrap")
USER_KEYRING = ctypes.c_long(-4)
GET_KEYRING_ID = 0
UNLINK = 9
PROBE = """
import ctypes, sys
call = ctypes.CDLL(None).syscall
keyctl, keyring, key = map(int, sys.argv[1:])
value = ctypes.create_string_buffer(64)
call(keyctl, 8, keyring, ctypes.c_long(-3))  # link it to the session
call(keyctl, 11, key, value, 64)  # read
print(value.value, call(keyctl - 2, b"user", b"planted", b"x", 1, ctypes.c_long(-3)))
"""


async def test_the_users_key_is_unreadable(tmp_path: Path) -> None:
    """A program that knows a key's number can neither read it nor add one, also from a nested sandbox."""
    keyctl = KEYCTL[os.uname().machine]
    call = ctypes.CDLL(None).syscall
    key = call(keyctl - 2, b"user", f"canary-{os.getpid()}".encode(), b"canary", 6, USER_KEYRING)  # add_key
    if key < 0:
        pytest.skip("this kernel or container has no keyrings")
    probe = f"{sys.executable} probe.py {keyctl} {call(keyctl, GET_KEYRING_ID, USER_KEYRING, 0)} {key}"
    own_proc = "--unshare-pid --proc /proc" if os.geteuid() else ""  # root cannot mount another
    try:
        async with task(scratch_repository(tmp_path / "shop", {"probe.py": PROBE})) as worktree:
            output = await run(worktree, f"{probe}; bwrap --unshare-user --ro-bind / / {own_proc} {probe}")
    finally:
        call(keyctl, UNLINK, key, USER_KEYRING)
    assert output.splitlines() == ["b'' -1"] * 2
