"""Makes Python on Linux behave like Python on macOS. Python imports this module from a folder on PYTHONPATH.

Only psutil may read `/proc`, because it has another source on macOS.
"""

from __future__ import annotations

import os
import select
import signal
import socket
import sys
from pathlib import PurePath

LINUX_ONLY = {
    os: (
        "copy_file_range",
        "eventfd",
        "fdatasync",
        "getresgid",
        "getresuid",
        "getrandom",
        "memfd_create",
        "pidfd_open",
        "pipe2",
        "posix_fadvise",
        "posix_fallocate",
        "sched_getaffinity",
        "sched_setaffinity",
        "splice",
    ),
    select: ("epoll",),
    signal: ("pidfd_send_signal", "sigtimedwait", "sigwaitinfo"),
    socket: ("AF_NETLINK", "SOCK_CLOEXEC", "SOCK_NONBLOCK", "SO_PEERCRED", "TCP_INFO"),
}


def _refuse_proc(event: str, arguments: tuple[object, ...]) -> None:
    if event in {"open", "os.listdir", "os.scandir"} and str(arguments[0]).startswith("/proc"):
        frame = sys._getframe()
        while frame.f_back and PurePath(frame.f_code.co_filename).parent.name != "psutil":
            frame = frame.f_back
        if not frame.f_back:
            raise FileNotFoundError(f"macOS has no {arguments[0]}")


for module, names in LINUX_ONLY.items():
    for name in names:
        if hasattr(module, name):
            delattr(module, name)
sys.addaudithook(_refuse_proc)

if hasattr(os, "process_cpu_count"):  # as on macOS; that of Linux needs `sched_getaffinity`
    vars(os)["process_cpu_count"] = os.cpu_count
