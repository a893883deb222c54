"""The machine and the versions that every benchmark prints below its figures."""

from __future__ import annotations

import os
import platform
import sysconfig
from contextlib import suppress
from pathlib import Path

import msgspec
import psutil

from claudebench import __version__
from claudebench.core.store.engine import find_engine

BUSY_PERCENT = 10
"""Above this load, the figures are not reliable."""
SAMPLE_S = 0.5


class Machine(msgspec.Struct, frozen=True):
    """The hardware and software on which a benchmark ran.

    `load` is the CPU use of other programs before the benchmark, in percent.
    `python` names the build, since one without PGO is up to a third slower.
    """

    cpu: str
    cores: int
    load: float
    python: str
    engine: str
    claudebench: str

    def __str__(self) -> str:
        text = f"{self.cpu}, {self.cores} cores, Python {self.python}, {self.engine}, ClaudeBench {self.claudebench}"
        return f"{text}; other programs used {self.load:.0f} % of the processors" if self.load > BUSY_PERCENT else text


def describe_machine() -> Machine:
    """Describe this machine. Call it before the measurement, which changes the load."""
    return Machine(
        cpu=_cpu_model(),
        cores=os.cpu_count() or 1,
        load=psutil.cpu_percent(SAMPLE_S),
        python=describe_python(),
        engine=str(find_engine()),
        claudebench=__version__,
    )


def describe_python() -> str:
    # Debian and Ubuntu build their Python with PGO, but ship the configuration of another build.
    is_debian = "deb_system" in sysconfig.get_scheme_names()
    is_optimized = is_debian or "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or "")
    return f"{platform.python_version()} {'with' if is_optimized else 'without'} PGO"


def _cpu_model() -> str:
    with suppress(OSError, StopIteration):
        lines = Path("/proc/cpuinfo").read_text().splitlines()
        return next(line.partition(":")[2].strip() for line in lines if line.startswith("model name"))
    return platform.processor() or platform.machine()
