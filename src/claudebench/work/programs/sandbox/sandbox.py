"""The sandbox of one worktree: its private folders, and what its programs can reach.

shop.worktrees/.sandbox/t-17/home       appears as the home directory
shop.worktrees/.sandbox/t-17/git        appears as the repository's `.git`
shop.worktrees/.sandbox/caches/tasks    appears as `~/.cache`; the check has its own
"""

from __future__ import annotations

import asyncio
import os
import re
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, TypedDict

from claudebench.base.machine.files import read_small
from claudebench.base.machine.membership import URL_FILE, find_membership
from claudebench.base.machine.project import SandboxNetwork, load_sandbox_settings
from claudebench.errors import SettingsError
from claudebench.work.programs.sandbox.bubblewrap import Confinement, SandboxNotStarted
from claudebench.work.programs.sandbox.caches import SANDBOXES, SandboxCaches, mount_downloads
from claudebench.work.programs.sandbox.configured_hosts import find_configured_access
from claudebench.work.programs.sandbox.file_tree import SandboxFileTree
from claudebench.work.programs.sandbox.limits import LimitWatch, choose_limits
from claudebench.work.programs.sandbox.network.gate import Gate, write_name_settings
from claudebench.work.programs.sandbox.network.rules import NetworkRules, SavedEntries, parse_valid_entries
from claudebench.work.programs.sandbox.policy import Mount, SandboxAccess
from claudebench.work.programs.sandbox.registry_settings import read_user_settings
from claudebench.work.programs.sandbox.sanitising import WorktreeSanitiser
from claudebench.work.programs.sandbox.server_route import current_route
from claudebench.work.programs.sandbox.toolchains import ToolFolders, find_tool_access
from claudebench.work.programs.sandbox.user_paths import create_admission, list_private_folders, read_user_mounts
from claudebench.work.programs.sandbox.variables import drop_secrets

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterable, Iterator, Mapping

    from claudebench.base.machine.project import Project
    from claudebench.work.programs.sandbox.admission import FileAdmission
    from claudebench.work.programs.sandbox.git_view import GitView
    from claudebench.work.programs.sandbox.limits import LimitNotice
    from claudebench.work.programs.sandbox.network.refusals import NetworkLog, RefusalNotice

TEMPORARY_VARIABLES = ("TMPDIR", "TMP", "TEMP")
SCRATCH = "scratch"
"""The worktree that is deleted after each use. Its cache normally goes with it, and so begins empty."""


def sandbox_folder(worktree: Path) -> Path:
    """Return the folder with the private files of a worktree's sandbox."""
    return worktree.parent / SANDBOXES / worktree.name


class TokenPaths(TypedDict, total=False):
    """The arguments of `task.create_token` that bind a token to a sandbox."""

    worktree: str
    checkout: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Sandbox:
    """The sandbox of a worktree whose lock this process holds. `checkouts` are the user's, the main one first."""

    worktree: Path
    checkouts: tuple[Path, ...]
    repository: GitView
    project: Project
    network: NetworkLog
    fills_task_cache: bool = False  # the scratch worktree leaves its downloads to the first task

    @property
    def folder(self) -> Path:
        """A folder that no sandbox sees, and that is deleted with the worktree."""
        return sandbox_folder(self.worktree)

    @property
    def home(self) -> Path:
        """The private home directory. Its content is hostile."""
        return self.folder / "home"

    @property
    def cache(self) -> Path:
        """The download cache. Code runs from it, so no agent can write the check's. Its content is hostile."""
        if self.worktree.name == SCRATCH and not self.fills_task_cache:
            return self.folder / "cache"
        is_for_check = re.fullmatch(r"check(-\d+)?", self.worktree.name)
        return SandboxCaches(self.worktree.parent).folder / ("check" if is_for_check else "tasks")

    @property
    def token_paths(self) -> TokenPaths:
        """The paths for `task.create_token`. The server trusts these, and no path that a sandboxed program names."""
        return {"worktree": str(self.worktree), "checkout": str(self.checkouts[0])}

    @property
    def setup_inputs(self) -> tuple[object, ...]:
        """What a setup's result depends on, besides the command and the files."""
        project = self.project
        generation = SandboxCaches(self.worktree.parent).generation
        return (project.sandbox_read, project.sandbox_write, project.sandbox_variables, generation)

    @property
    def admission(self) -> FileAdmission:
        """Decides which files this sandbox gets."""
        return create_admission(self.project, self.checkouts)

    def mount_scripts(self, paths: Iterable[Path]) -> list[Mount]:
        """Return read-only mounts for the files on the user's command line, except ClaudeBench's and writable ones."""
        admission = self.admission
        admission = admission._replace(closed=(*list_private_folders(self.checkouts[0]), *admission.writable))
        return [Mount(path, path) for path in paths if admission.admit(path)]

    def create_folders(self) -> None:
        """Create the private folders, unless they exist."""
        self.folder.parent.mkdir(0o700, exist_ok=True)
        self.home.mkdir(parents=True, exist_ok=True)
        self.cache.mkdir(parents=True, exist_ok=True)
        if os.geteuid() == 0:  # a program could leave a setuid file for other users
            self.worktree.parent.chmod(0o700)
            self.repository.git_dir.chmod(0o700)

    async def prepare(
        self, environment: Mapping[str, str], program: str, *, can_move_refs: bool = False
    ) -> SandboxAccess:
        """Return the mounts and the complete environment for one run. Raises `SandboxNotStarted`.

        Refs are discarded after the run. An agent cannot move them, because it would lose what it has stashed.
        """
        self.create_folders()
        # As a mount, the file cannot be changed to lead the user's git to a repository with hostile settings.
        pointer = self.folder / "git-pointer"
        pointer.write_bytes(b"gitdir: " + bytes(self.repository.git_dir) + b"\n")
        own_mounts = [
            Mount(self.home, Path.home(), is_writable=True),
            Mount(self.cache, Path.home() / ".cache", is_writable=True),
            Mount(self.worktree, self.worktree, is_writable=True),
            *await self.repository.create(self.folder / "git", can_move_refs=can_move_refs),
            *_mount_server_certificate(),
        ]
        if not (self.worktree / ".git").is_dir():  # hooks have a directory there
            own_mounts.append(Mount(pointer, self.worktree / ".git"))
        temporary = {name: "/tmp" for name in TEMPORARY_VARIABLES if name in environment}  # noqa: S108 - private
        from_user = await asyncio.to_thread(self._find_user_access, environment, program)
        return from_user + SandboxAccess(own_mounts, temporary)

    @asynccontextmanager
    async def open(
        self, access: SandboxAccess, notify: RefusalNotice | None = None, on_limit: LimitNotice | None = None
    ) -> AsyncIterator[Confinement]:
        """Yield the files and the network of one run, and sanitise the worktree afterwards. `notify` is the gate's."""

        def build() -> list[str]:
            tree = SandboxFileTree(self._list_hidden(), self.worktree.parent.resolve(), self.admission)
            tree.add([*access.mounts, *self._mount_name_settings()])
            return tree.prepare()

        options = await asyncio.to_thread(build)
        sanitiser = WorktreeSanitiser(self.worktree, self.repository.git_dir)
        sanitiser.mark_pending()
        try:
            gate = Gate(self._plan_network(access), self.network, self.worktree.name, notify)
            yield Confinement(options, gate, LimitWatch(choose_limits(), on_limit))
        finally:
            sanitising = asyncio.create_task(asyncio.to_thread(sanitiser.sanitise))
            try:
                await asyncio.shield(sanitising)
            finally:
                await sanitising  # the worker commits the files even after a cancellation

    def _plan_network(self, access: SandboxAccess) -> NetworkRules:
        return NetworkRules(
            saved=SavedEntries(self.checkouts[0]),
            is_strict=self._is_strict(),
            configured=parse_valid_entries(access.hosts),
            quiet=parse_valid_entries(access.quiet_hosts),
            proxy=access.proxy,
            server=current_route(),
        )

    def _is_strict(self) -> bool:
        """Return whether the allowlist applies. Another worker can switch it on while this one runs."""
        with suppress(SettingsError):  # the user is editing the file
            saved = load_sandbox_settings(self.checkouts[0])
            return SandboxNetwork.LISTED in {self.project.sandbox_network, saved.sandbox_network}
        return True

    def _mount_name_settings(self) -> Iterator[Mount]:
        for target, text in write_name_settings().items():
            if target.exists():  # no mount point can be created in `/etc`
                copy = self.folder / target.name
                copy.write_text(text)
                yield Mount(copy, target)

    def _find_user_access(self, environment: Mapping[str, str], program: str) -> SandboxAccess:
        """Return the user's variables and tools, and the paths in the user's settings."""
        try:
            user_mounts = read_user_mounts(self.project, self.checkouts[0])
        except SettingsError as error:
            raise SandboxNotStarted(error.message) from None
        variables = drop_secrets(environment, self.project.sandbox_variables)
        admission = self.admission._replace(closed=(self.repository.common_dir.resolve(),)).for_settings()
        tools = find_tool_access(
            variables, ToolFolders(self.checkouts[0], self.folder / "settings", admission), program
        )
        settings_texts = (text for _, text in read_user_settings(variables, admission))
        access = SandboxAccess((), variables) + tools + find_configured_access(environment, settings_texts)
        return access + SandboxAccess([*mount_downloads(self.cache, access.variables, admission.closed), *user_mounts])

    def _list_hidden(self) -> list[Path]:
        folders = [*list_private_folders(self.checkouts[0]), *self.checkouts, self.repository.common_dir]
        for link in self.repository.common_dir.glob("worktrees/*/gitdir"):  # the user's own can be anywhere
            if not link.parent.name.startswith("claudebench-"):
                dot_git = link.parent / os.fsdecode(read_small(link) or b"").strip()
                folders.append(dot_git.parent)
        return [folder.resolve() for folder in folders]


def _mount_server_certificate() -> list[Mount]:
    """Return the files with which programs trust a joined server's private authority. Its tokens stay hidden."""
    joined = find_membership()
    if not joined or not joined.ca_file:
        return []
    return [Mount(file, file) for file in (joined.ca_file, joined.ca_file.with_name(URL_FILE))]
