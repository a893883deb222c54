"""Checks of the machine and the installed packages. They need no settings."""

from __future__ import annotations

import platform
import re
import resource
from importlib import metadata
from pathlib import Path
from typing import TYPE_CHECKING

import psutil

from claudebench import __version__
from claudebench.cli.setup.doctor.finding import Finding, check_minimum, error, ok

if TYPE_CHECKING:
    from collections.abc import Iterable

MB = 2**20
MEMORY_ERROR, MEMORY_WARNING = 128 * MB, 512 * MB
FILES_ERROR, FILES_WARNING = 256, 1024
_REQUIREMENT = re.compile(r"([\w.-]+)[^;]*>=([\d.]+)[^;]*$")


def check_python() -> Finding:
    return ok(f"{platform.python_version()}, claudebench {__version__}")


def check_packages() -> Finding:
    requirements = [
        match.groups() for each in metadata.requires("claudebench") or () if (match := _REQUIREMENT.match(each))
    ]
    missing = [f"{name}>={minimum}" for name, minimum in requirements if not _is_installed(name, minimum)]
    if missing:
        quoted = " ".join(f"'{each}'" for each in missing)
        return error(f"missing or too old: {', '.join(missing)}", f"pip install {quoted}")
    return ok(", ".join(f"{name} {metadata.version(name)}" for name, _ in requirements))


def _is_installed(name: str, minimum: str) -> bool:
    try:
        return _version_numbers(metadata.version(name)) >= _version_numbers(minimum)
    except metadata.PackageNotFoundError:
        return False


def _version_numbers(version: str) -> tuple[int, ...]:
    return tuple(int(each) for each in re.findall(r"\d+", version))


def check_open_files() -> Finding:
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return check_minimum(
        limit if limit != resource.RLIM_INFINITY else FILES_WARNING,
        f"limit {limit:,}",
        error_below=FILES_ERROR,
        warning_below=FILES_WARNING,
        fix="ulimit -n 4096",
    )


def check_memory() -> Finding:
    free = min(_free_memory())
    return check_minimum(
        free,
        f"{free // MB:,} MB free",
        error_below=MEMORY_ERROR,
        warning_below=MEMORY_WARNING,
        fix="claudebench up --max-memory 64mb",
    )


def _free_memory() -> Iterable[int]:
    """Yield the free memory of the machine and of the control group."""
    yield psutil.virtual_memory().available
    limit, used = _read_text("/sys/fs/cgroup/memory.max").strip(), _read_text("/sys/fs/cgroup/memory.current").strip()
    if limit.isdigit() and used.isdigit():
        yield int(limit) - int(used)


def _read_text(path: str) -> str:
    try:
        return Path(path).read_text(encoding="ascii")
    except OSError:
        return ""
