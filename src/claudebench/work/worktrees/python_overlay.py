"""Lets a worktree use the Python environment that the user has activated, without installing into it.

The overlay is an empty virtual environment that also imports the activated one's packages. It precedes that environment
in `PATH`, so `pytest` works as before, and `pip install` affects only one worktree.
"""

from __future__ import annotations

import hashlib
import os
import re
import shlex
import shutil
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from claudebench.base.machine.files import erase

PYTHON = re.compile(r"python[\d.]*")
PYTHON_SCRIPT = re.compile(rb"#!(/bin/sh\n'''exec' )?[^\n]*/python")  # the longer form is for paths with spaces
SCRIPT_HEADER_BYTES = 1_000
CONDA_PROGRAMS = ("conda", "mamba")  # they locate their installation through their interpreter


class PythonOverlay(NamedTuple):
    """A private environment at `path`, on top of the `activated` virtual or conda environment."""

    activated: Path
    path: Path

    def add_to(self, search_path: str) -> str:
        """Return a `PATH` in which the overlay comes just before the activated environment."""
        entries = search_path.split(":")
        entries.insert(entries.index(str(self.activated / "bin")), str(self.path / "bin"))
        return ":".join(entries)

    def create(self) -> None:
        """Create the overlay, unless it exists."""
        config = self.path / "pyvenv.cfg"
        if os.path.lexists(config):
            return
        erase(self.path)  # it can have become a link
        (self.path / "bin").mkdir(parents=True)
        for packages in self.activated.glob("lib/python*/site-packages"):
            own_packages = self.path / packages.relative_to(self.activated)
            own_packages.mkdir(parents=True)
            # Python reads these files in alphabetical order, and the overlay's editable installs must come first.
            (own_packages / "zz-activated.pth").write_text(f"import site; site.addsitedir({str(packages)!a})\n")
        for program in (self.activated / "bin").iterdir():
            self._add_program(program)
        try:
            shutil.copyfile(self.activated / config.name, config)
        except FileNotFoundError:  # a conda environment is a complete installation
            config.write_text(f"home = {self.activated / 'bin'}\ninclude-system-site-packages = false\n")

    def _add_program(self, program: Path) -> None:
        launcher = self.path / "bin" / program.name
        if PYTHON.fullmatch(program.name):
            launcher.symlink_to(program.resolve())
        elif _is_python_script(program) and not program.name.startswith(CONDA_PROGRAMS):
            command = shlex.join([str(self.path / "bin/python"), str(program)])
            launcher.write_bytes(os.fsencode(f'#!/bin/sh\nexec {command} "$@"\n'))
            launcher.chmod(0o755)


def plan_overlay(search_path: str, tools_dir: Path) -> PythonOverlay | None:
    """Return the overlay that a worktree needs if its `PATH` leads to an activated environment."""
    for variable in ("VIRTUAL_ENV", "CONDA_PREFIX"):
        activated = Path(os.environ.get(variable, ""))
        is_in_use = activated.is_absolute() and str(activated / "bin") in search_path.split(":")
        if is_in_use and (activated / "bin/python").exists():
            digest = hashlib.sha256(bytes(activated)).hexdigest()[:8]  # the next worker may have another one
            return PythonOverlay(activated, tools_dir / f"python-{digest}")
    return None


def _is_python_script(program: Path) -> bool:
    with suppress(OSError), program.open("rb") as file:
        return bool(PYTHON_SCRIPT.match(file.read(SCRIPT_HEADER_BYTES)))
    return False
