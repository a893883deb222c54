"""Finds the files that installed programs need, by following their links and their `#!` lines.

A program in `PREFIX/bin` gets `PREFIX/lib` and the other standard folders, but not `PREFIX` itself, where tools such as
Cargo keep their credentials. The search never enters a folder that a repository or a sandbox can write.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.base.machine.data_dir import default_data_dir
from claudebench.work.programs.sandbox.policy import Mount

if TYPE_CHECKING:
    from collections.abc import Iterable

    from claudebench.work.programs.sandbox.admission import FileAdmission

SYSTEM_PATH = re.compile(r"/(usr|s?bin|lib\w*|etc|opt|sys)(/.*)?")
"""Paths that every sandbox can read already."""
IGNORED_PATH = re.compile(
    r"(/usr)?/s?bin(/.*)?|/proc(/.*)?|/dev/null|/mnt/[a-z]/(?i:windows|program|users/.*/appdata).*"
)
"""The distribution's programs need nothing else, and Windows programs under WSL cannot run in the sandbox."""
SHARED_FOLDERS = (".local/share", ".local/state", ".config", ".cache", ".ssh", "Desktop", "Documents", "Downloads")
"""Folders of the home directory that belong to no single tool. Neither they nor their parents are mounted."""
SHARED_SYSTEM_FOLDERS = ("/tmp", "/var/tmp", "/var/lib", "/dev/shm", f"/run/user/{os.getuid()}")  # noqa: S108
PREFIX_PARTS = ("bin", "lib", "lib64", "libexec", "include", "share", "pyvenv.cfg")
SELF_CONTAINED_MARKERS = ("conda-meta", "Cellar", "pkg/tool", "lib/modules", "host/fxr", "bin/m2.conf")
"""A prefix with one of these has its own layout, and is mounted whole: conda, Homebrew, Go, a JDK, .NET and Maven."""
NIX_STORE = Path("/nix/store")
INTERPRETER = re.compile(rb"""#!/bin/sh\n'''exec' ["'](/[^"'\n\0]+)|#!(?:/bin/sh\n'''exec')? ?(/[^\s\0]+)""")
"""Matches `#!/path`, and the form that Python's installers write for long paths."""
HEADER_BYTES = 512
PROGRAMS_MAX = 5_000  # in one folder


def find_installations(
    programs: Iterable[Path], home: Path, admission: FileAdmission, *, files: Iterable[Path] = ()
) -> list[Mount]:
    """Return the read-only mounts with which programs run.

    Args:
        programs: programs, or folders of programs such as the entries of `PATH`.
        home: the user's home directory.
        admission: a path that it refuses is ignored.
        files: further files and folders, which are mounted without their surroundings.
    """
    search = InstallationSearch(home, admission)
    for path in files:
        search.add_path(path)
    for path in programs:
        if os.path.isdir(path):  # noqa: PTH112 - `Path.is_dir` raises for another user's folder
            search.add_program_folder(path)
        else:
            search.add_program(path)
    return search.list_mounts()


class InstallationSearch:
    """Collects the paths that programs need."""

    def __init__(self, home: Path, admission: FileAdmission) -> None:
        self._home = home.resolve()
        self._admission = admission
        shared = [home / name for name in (*SHARED_FOLDERS, *SHARED_SYSTEM_FOLDERS, default_data_dir())]
        self._too_wide: set[Path] = set()
        for folder in (*map(Path.resolve, shared), self._home, *admission.closed):
            self._too_wide.update((folder, *folder.parents))
        self._real_paths: dict[Path, Path] = {}
        self._seen_programs: set[Path] = set()
        self._seen_prefixes: set[Path] = set()

    def list_mounts(self) -> list[Mount]:
        """Return a mount for each path that is not visible through another one."""
        return [
            Mount(real, path)
            for path, real in self._real_paths.items()
            if not SYSTEM_PATH.fullmatch(str(path)) and self._real_paths.keys().isdisjoint(path.parents)
        ]

    def add_path(self, path: Path) -> list[Path]:
        """Add a path and the targets of its links, and return them all. A refused path returns nothing."""
        file = self._admission.admit(path)
        if not file or file.real in self._too_wide or IGNORED_PATH.fullmatch(str(path)):
            return []
        self._real_paths.update(dict.fromkeys(file.names, file.real))
        if file.real.is_relative_to(NIX_STORE):  # its packages refer to each other
            self._real_paths[NIX_STORE] = NIX_STORE
        return file.names

    def add_program_folder(self, folder: Path) -> None:
        """Add a folder, and the installation of each program in it."""
        if self.add_path(folder):
            with suppress(OSError):
                for program in sorted(folder.iterdir())[:PROGRAMS_MAX]:
                    self.add_program(program)

    def add_program(self, program: Path) -> None:
        """Add a program, its installation and its interpreter."""
        if program in self._seen_programs or not os.access(program, os.X_OK) or not program.is_file():
            return
        self._seen_programs.add(program)
        steps = self.add_path(program)
        for step in steps:
            self._add_prefix(_find_prefix(step))
        interpreter = _read_interpreter(steps[-1]) if steps else None
        if interpreter:
            self.add_program(interpreter)

    def _add_prefix(self, prefix: Path) -> None:
        if prefix in self._seen_prefixes:
            return
        self._seen_prefixes.add(prefix)
        if prefix.resolve() == self._home:  # ~/share is rather a folder of documents
            self.add_path(prefix / "lib")
            return
        if prefix.name == "node_modules" or any(os.path.lexists(prefix / name) for name in SELF_CONTAINED_MARKERS):
            self.add_path(prefix)
        for name in PREFIX_PARTS:
            self.add_path(prefix / name)
        self.add_program(prefix / "bin/python")  # a virtual environment links to its Python


def _find_prefix(program: Path) -> Path:
    """Return the top folder of a program's installation."""
    if "node_modules" in program.parts:
        return Path(*program.parts[: program.parts.index("node_modules") + 1])
    folder = program.parent
    return folder.parent if folder.name in {"bin", "sbin", "condabin", "libexec"} else folder


def _read_interpreter(program: Path) -> Path | None:
    with suppress(OSError), program.open("rb") as file:
        if match := INTERPRETER.match(file.read(HEADER_BYTES)):
            return Path(os.fsdecode(match[1] or match[2]))
    return None
