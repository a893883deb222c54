"""Turns a list of mounts into the bubblewrap options that build a sandbox's file tree."""

from __future__ import annotations

import os
import stat
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.work.programs.sandbox.policy import Mount

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from claudebench.work.programs.sandbox.admission import FileAdmission

SYSTEM_PATHS = (
    "/usr", "/bin", "/sbin", "/lib", "/lib32", "/lib64", "/libx32", "/etc", "/opt", "/sys", "/nix/store", "/gnu/store",
    "/var/lib/ca-certificates",
)  # fmt: skip
"""Never `/` or `/run`: a program can connect to a socket, such as Docker's, through a read-only mount."""
SYSTEM_SETTINGS = ("/etc", "/usr/local/etc")
TEMPORARY_FOLDERS = ("/tmp", "/var/tmp")  # noqa: S108 - private ones
KERNEL_CONTROLS = ("/proc/sys", "/proc/sysrq-trigger")  # root can write them without any capability
KEY_NAMES = Path("/proc/keys")


class SandboxFileTree:
    """The files that one run of a program sees: the system's folders, and what is added.

    Args:
        hidden: real paths that no mount of a parent folder reveals. A mount of something inside them still works.
        own_folder: the folder with all worktrees and private homes. Links in it are hostile, and may be deleted.
        admission: a mount whose source it refuses is left out.
    """

    def __init__(self, hidden: Sequence[Path], own_folder: Path, admission: FileAdmission) -> None:
        self._admission = admission
        self._hidden = [*hidden, *(path for folder in SYSTEM_SETTINGS for path in _find_restricted(folder))]
        self._own_folder = own_folder
        self._mounts: dict[Path, Mount] = {}  # by target
        self._masks: set[Path] = set()  # the targets that get an empty folder or file instead of their source
        system = [Path(name) for name in SYSTEM_PATHS]
        top_folders = [Path.home(), *(path for path in system if path.parent == Path("/"))]
        self._links = {path: path.resolve() for path in top_folders if path.resolve() != path}
        self.add(Mount(path, path) for path in system)

    def add(self, mounts: Iterable[Mount]) -> None:
        """Add mounts in any order. Each replaces an earlier one with the same target."""
        for mount in sorted(mounts, key=lambda mount: len(mount.target.parts)):
            source = self._admission.admit(mount.source)
            target = self._resolve(mount.target)
            if source and target and source.real not in self._hidden:
                self._mounts[target] = Mount(source.real, target, mount.is_writable)

    def prepare(self) -> list[str]:
        """Create the mount points in writable folders, and return bubblewrap's options."""
        self._link_aliases()
        for target in sorted(self._mounts):
            self._make_room_for(target)
        self._mask_hidden_paths()
        options = []
        for folder in TEMPORARY_FOLDERS:
            options += ["--dir", folder]
        for target in sorted(self._mounts):  # a folder comes before its content
            self._prepare_mount_point(self._mounts[target])
            options += self._format(self._mounts[target])
        for link, destination in self._links.items():
            if not self._find_parent(link):
                options += ["--symlink", str(destination), str(link)]
        for target in self._masks:  # last, because the mount points in them had to be created
            if self._mounts[target].source.is_dir():
                options += ["--remount-ro", str(target)]
        return options + _cover_kernel_files()

    def _resolve(self, target: Path) -> Path | None:
        """Return where a path leads in the sandbox, or None if a sandbox may have redirected it."""
        target = Path(os.path.normpath(target))
        for link, destination in self._links.items():
            if target.is_relative_to(link):
                target = destination / target.relative_to(link)
        parent = self._find_parent(target)
        if not parent or self._is_own(parent):
            return target
        if target.parent == self._own_folder:  # that folder is hidden, and so is its link to a neighbouring folder
            return target
        outside = _source_of(target, parent)
        real = Path(os.path.realpath(outside))
        if real == outside:
            return target
        if parent.is_writable:
            return None
        return parent.target / real.relative_to(parent.source) if real.is_relative_to(parent.source) else real

    def _find_parent(self, target: Path) -> Mount | None:
        """Return the mount in which a target's mount point lies."""
        return next((self._mounts[folder] for folder in target.parents if folder in self._mounts), None)

    def _is_own(self, mount: Mount) -> bool:
        return mount.is_writable and mount.source.is_relative_to(self._own_folder)

    def _link_aliases(self) -> None:
        """Make a mounted folder's second name, such as `3.13` beside `3.13.1`, a link. uv must be able to renew it."""
        for alias in list(self._mounts.values()):
            source = alias.source
            is_sibling = alias.target != source and alias.target.parent == source.parent
            if not is_sibling or alias.is_writable or self._mounts.get(source) != Mount(source, source):
                continue
            parent = self._find_parent(alias.target)
            if parent and self._is_own(parent) and source.is_dir():
                for target in [target for target in self._mounts if target.is_relative_to(alias.target)]:
                    real_target = source / target.relative_to(alias.target)
                    self._mounts[real_target] = self._mounts.pop(target)._replace(target=real_target)
                self._prepare_mount_point(parent)
                _create_link(parent.source, alias.target.relative_to(parent.target), source)

    def _make_room_for(self, target: Path) -> None:
        """If a read-only folder lacks a mount point, mount the folder's entries one by one instead."""
        while parent := self._find_parent(target):
            if parent.is_writable or os.path.lexists(_source_of(target, parent)):
                return
            del self._mounts[parent.target]
            entries = list_entries(parent)
            self.add(entry for entry in entries if entry.target not in self._mounts)

    def _mask_hidden_paths(self) -> None:
        for hidden in sorted(filter(os.path.exists, self._hidden)):
            parents = set(hidden.parents)
            for mount in [mount for mount in self._mounts.values() if mount.source in parents]:
                target = mount.target / hidden.relative_to(mount.source)
                is_revealed = self._find_parent(target) == mount and mount.target not in self._masks
                if is_revealed and target not in self._mounts:
                    self._mounts[target] = Mount(hidden, target)
                    self._masks.add(target)

    def _prepare_mount_point(self, mount: Mount) -> None:
        if self._is_own(mount) and mount.source.is_dir():  # the last program may have taken away its permissions
            mount.source.chmod(mount.source.stat().st_mode | stat.S_IRWXU)
        parent = self._find_parent(mount.target)
        if parent and self._is_own(parent):
            _create_mount_point(parent.source, mount.target.relative_to(parent.target), mount.source)

    def _format(self, mount: Mount) -> list[str]:
        target = str(mount.target)
        if mount.target in self._masks:
            return ["--tmpfs", target] if mount.source.is_dir() else ["--ro-bind", os.devnull, target]
        return ["--bind" if mount.is_writable else "--ro-bind", str(mount.source), target]


def list_entries(folder: Mount) -> list[Mount]:
    """Return a read-only mount for each entry of a folder. A link that leads out of the folder is left out."""
    source = folder.source.resolve()
    entries = [entry for entry in source.iterdir() if source in Path(os.path.realpath(entry)).parents]
    return [Mount(entry, folder.target / entry.name) for entry in entries]


def _cover_kernel_files() -> list[str]:
    """Return the mounts in /proc that root needs. They keep a nested sandbox from mounting its own /proc."""
    if os.geteuid() != 0:
        return []
    options = ["--dev-bind", os.devnull, str(KEY_NAMES)] if KEY_NAMES.exists() else []
    for path in KERNEL_CONTROLS:
        options += ["--ro-bind-try", path, path]
    return options


def _source_of(target: Path, parent: Mount) -> Path:
    return parent.source / target.relative_to(parent.target)


def _find_restricted(folder: str) -> Iterator[Path]:
    """Yield the paths below a folder that this user can read, but not every user, such as `/etc/shadow` for root."""
    entries = []
    with suppress(OSError):
        entries = list(os.scandir(folder))
    for entry in entries:
        with suppress(OSError):
            if entry.is_symlink():
                continue
            if not entry.stat().st_mode & stat.S_IROTH:
                if os.access(entry, os.R_OK) or os.access(entry, os.X_OK):
                    yield Path(entry)
            elif entry.is_dir():
                yield from _find_restricted(entry.path)


def _create_mount_point(top: Path, relative: Path, source: Path) -> None:
    """Create an empty file or folder for `source` below `top`. Bubblewrap would follow links on its way there."""
    is_folder = source.is_dir()
    with _open_folder(top, relative if is_folder else relative.parent) as folder:
        if not is_folder:
            _create_entry(folder / relative.name, stat.S_IFREG)


def _create_link(top: Path, relative: Path, destination: Path) -> None:
    with _open_folder(top, relative.parent) as folder:
        link = folder / relative.name
        _create_entry(link, stat.S_IFREG)  # moves a folder out of the way
        link.unlink()
        link.symlink_to(destination)


@contextmanager
def _open_folder(top: Path, relative: Path) -> Iterator[Path]:
    """Create a folder below `top` without following links, and yield a path that leads to it during the block.

    Descriptors take the place of paths, because another sandbox can be changing a shared cache.
    """
    folder = top
    with ExitStack() as descriptors:
        for name in relative.parts:
            _create_entry(folder / name, stat.S_IFDIR)
            descriptor = os.open(folder / name, getattr(os, "O_PATH", 0) | os.O_DIRECTORY | os.O_NOFOLLOW)
            descriptors.callback(os.close, descriptor)
            folder = Path(f"/proc/self/fd/{descriptor}")
            folder.chmod(folder.stat().st_mode | stat.S_IRWXU)
        yield folder


def _create_entry(path: Path, kind: int) -> None:
    """Create a file or a folder, unless it exists. An entry of another kind is deleted, or renamed if a folder."""
    with suppress(FileNotFoundError):
        status = path.lstat()
        if stat.S_IFMT(status.st_mode) == kind:
            return
        if stat.S_ISDIR(status.st_mode):
            path.rename(path.with_name(f"{path.name}.{os.urandom(4).hex()}"))
        else:
            path.unlink()
    with suppress(FileExistsError):
        if kind == stat.S_IFDIR:
            path.mkdir()
        else:
            path.touch(exist_ok=False)
