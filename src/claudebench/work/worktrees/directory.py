"""The directory of a worktree: its files, its setup, and who made which file.

An agent can change everything in the directory. So git is always given the repository's path, and runs only plumbing
commands that enter no nested repository. In addition, `attach` rewrites the worktree's files in `.git` before each use.

`.git/claudebench-tasks/NAME.json` records the worktree's state. A step that takes several writes is recorded before it
begins, and is repeated after a kill.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import os
import re
import shutil
from contextlib import AbstractContextManager, nullcontext, suppress
from pathlib import Path
from stat import S_ISDIR
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.base.machine.files import erase, read_small
from claudebench.base.machine.project import UNCONFIRMED, CommandRole, is_script
from claudebench.client.records.change import CheckResult
from claudebench.work.git.command import Git, GitError
from claudebench.work.model import RoundState
from claudebench.work.programs.eraser import discard
from claudebench.work.programs.sandbox.caches import SandboxCaches
from claudebench.work.programs.sandbox.git_view import GitView
from claudebench.work.programs.sandbox.policy import SandboxAccess
from claudebench.work.programs.sandbox.sandbox import Sandbox, sandbox_folder
from claudebench.work.programs.sandbox.sanitising import WorktreeSanitiser
from claudebench.work.worktrees.check import SetupFailed, run_shell
from claudebench.work.worktrees.checkout import BYTECODE
from claudebench.work.worktrees.failure_logs import FailureLogs
from claudebench.work.worktrees.included_files import link_neighbours, list_included, select_confirmed
from claudebench.work.worktrees.private_settings import private_settings
from claudebench.work.worktrees.python_overlay import PythonOverlay, plan_overlay
from claudebench.work.worktrees.shared_files import relocate, unshare
from claudebench.work.worktrees.tool_settings import isolate_tools

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from claudebench.base.machine.project import Project
    from claudebench.work.programs.sandbox.admission import FileAdmission
    from claudebench.work.programs.sandbox.network.refusals import NetworkLog
    from claudebench.work.programs.sandbox.policy import Mount
    from claudebench.work.worktrees.checkout import Checkout

RECORDS = "claudebench-tasks"  # not "claudebench": git would take .git/claudebench/t-17 for a broken branch
RECORD_FORMAT = 2
SETUP_VERSION = 2  # raise it when existing worktrees must be set up again
SUBMODULE = "160000"  # git's file mode for a submodule
CONFLICT_MARKER = re.compile(rb"^(<{7}|>{7}) ", re.MULTILINE)
CACHE_MARKERS = ("CACHEDIR.TAG", "pyvenv.cfg")
MANIFESTS = re.compile(
    r"(^|/)(pyproject\.toml|setup\.(py|cfg)|[^/]*(requirements|constraints)[^/]*(/[^/]*)?\.(txt|in)|Pipfile|Gemfile"
    r"|environment\.ya?ml|(package|composer|deno)\.json|[^/]*[.-](lock|lockb|lock\.json|lock\.yaml|gemspec|csproj)"
    r"|pnpm-workspace\.yaml|Cargo\.toml|go\.(mod|sum)|pom\.xml|[^/]*\.gradle(\.kts)?|mix\.exs|Makefile|[jJ]ustfile"
    r"|CMakeLists\.txt|\.(gitmodules|npmrc|python-version|tool-versions))$"
)
"""Files that declare dependencies. The setup runs again when one of them changes."""
UNFINISHED = ("rebase-merge", "rebase-apply", "sequencer", "MERGE_*", "*_HEAD", "AUTO_MERGE", "BISECT_*", "refs/bisect")
"""Git's state files for an unfinished rebase, merge, cherry-pick or bisection."""
GIT_SETTINGS = (
    "-c", "core.sparseCheckout=false", "-c", "checkout.workers=0",
    "-c", "core.ignoreStat=false", "-c", "core.trustctime=true", "-c", "core.checkStat=default",
)  # fmt: skip
"""With these, git writes all files, in parallel, and notices each change to them."""
ID_NAME_LENGTH_MAX = 33  # with its digest, an id leaves room for a suffix within PostgreSQL's 63 characters
SANDBOXED_GIT_TIMEOUT_S = 1_800  # a huge sparse file, or a server named in `.lfsconfig`, can keep git busy for ever


class WorktreeRecord(msgspec.Struct, rename={"task_files": "own", "setup_files": "made", "state": "memory"}):
    """The state of a worktree on disk, from which a later attempt continues after a crash.

    Args:
        created_at: when its task was created.
        base: the commit that the work is on top of; '' if the worktree does not exist.
        head: the commit at which the worker last left the branch. If HEAD is still there, `base` is up to date.
        restored: the commits of an evicted change that have been applied to the work.
        stale_manifests: the manifests whose dependencies may not be installed.
        moving_to: the commit whose files are being written.
        setup: a digest of the last setup's inputs; '' if it has not succeeded.
        task_files: while the setup runs, the files that the task had changed before. Otherwise None.
        setup_files: the files that the setup created or changed, each with its stamp (size and ctime) and digest.
        included: the files that were copied from the user's checkout.
        lent_files: the user's instructions and the logs that an agent's run got, each with its digest.
        conflicts: the files that had a conflict, and may still have markers.
        temporary_folder: the value of `TMPDIR` for a task's agent, unless it has a sandbox.
        port: the value of `PORT` for the worktree's programs.
        is_trimmed: whether its dependencies and caches have been deleted since the last setup.
        is_sandboxed: whether its programs have run in a sandbox.
        is_interrupted: whether its last check has not ended by itself, and may have left half-written caches.
    """

    created_at: str = ""
    base: str = ""
    head: str = ""
    restored: list[str] = []
    stale_manifests: list[str] = []
    moving_to: str = ""
    setup: str = ""
    task_files: list[str] | None = None
    setup_files: dict[str, str] = {}
    included: list[str] = []
    lent_files: dict[str, str] = {}
    conflicts: list[str] = []
    temporary_folder: str = ""
    port: int = 0
    is_trimmed: bool = False
    is_sandboxed: bool = False
    is_interrupted: bool = False
    state: RoundState = msgspec.field(default_factory=RoundState)
    format: int = RECORD_FORMAT

    @property
    def is_empty(self) -> bool:
        """Whether there is neither a worktree nor any state that a later attempt needs."""
        return not self.base and self.state == RoundState()


def read_record(file: Path) -> WorktreeRecord:
    """Read a worktree's record. Raises `GitError` if it has another format."""
    fields = json.loads(file.read_text())
    if fields.get("format") != RECORD_FORMAT:
        raise GitError(
            f"{file} was written by another version of ClaudeBench, and cannot be read. "
            "Delete this file to start in a new worktree; the old worktree and its branch are kept."
        )
    return msgspec.convert(fields, WorktreeRecord)


class ListedFile(NamedTuple):
    """A line of `git ls-files -v --stage`. `entry` has the mode, object id and stage of a tracked file."""

    tag: str
    entry: str
    path: str

    @property
    def is_untracked(self) -> bool:
        """Whether the index lacks the file."""
        return self.tag == "?"

    @property
    def is_ordinary(self) -> bool:
        """Whether it is an index entry without a flag or a conflict."""
        return self.tag == "H"

    @property
    def is_modified(self) -> bool:
        """Whether the file differs from its index entry, or is deleted."""
        return self.tag == "C"

    @property
    def is_submodule(self) -> bool:
        """Whether it is the entry of a submodule."""
        return self.entry.startswith(SUBMODULE)

    @property
    def is_unmerged(self) -> bool:
        """Whether git has recorded a conflict in it."""
        return self.tag == "M"

    @property
    def is_skipped(self) -> bool:
        """Whether it has the skip-worktree flag, as in a sparse checkout."""
        return self.tag in {"S", "s"}

    @property
    def hides_changes(self) -> bool:
        """Whether it has the skip-worktree or the assume-unchanged flag."""
        return self.is_skipped or self.tag == "h"


class WorktreeTools(NamedTuple):
    """A worktree's folder for packages that tools install outside a project, and the variables that lead there."""

    folder: Path
    environment: dict[str, str]
    overlay: PythonOverlay | None


def plan_tools(checkout: Checkout, worktree: Path) -> WorktreeTools:
    """Return where a worktree's programs install and find their tools. Nothing is created."""
    folder = git_dir_of(checkout, worktree) / "tools"
    environment = isolate_tools(checkout.environment_for(worktree), checkout, worktree, folder)
    overlay = plan_overlay(environment.get("PATH", ""), folder)
    if overlay:
        environment["PATH"] = overlay.add_to(environment["PATH"])
    return WorktreeTools(folder, environment, overlay)


def identify_worktree(checkout: Checkout, worktree: Path) -> str:
    """Return a name such as `shop_t_17_3fa9c1`, which is valid for a database and for a Compose project."""
    words = re.findall(r"[a-z0-9]+", f"{checkout.main.name} {worktree.name}".lower())
    name = "_".join(words)[-ID_NAME_LENGTH_MAX:].lstrip("_0123456789") or "worktree"
    digest = hashlib.sha256(os.fsencode(worktree)).hexdigest()
    return f"{name}_{digest[:6]}"


def git_dir_of(checkout: Checkout, worktree: Path) -> Path:
    """Return the folder in which git keeps a worktree's index and HEAD."""
    return checkout.common_dir / "worktrees" / f"claudebench-{worktree.name}"


class WorktreeDirectory:
    """The files and git metadata of a worktree whose `lock` this process holds. Without a branch, HEAD is detached."""

    def __init__(
        self,
        checkout: Checkout,
        path: Path,
        branch: str,
        lock: int,
        record: WorktreeRecord,
        *,
        project: Project,
        network: NetworkLog,
    ) -> None:
        self.checkout = checkout
        self.path = path
        self.branch = branch
        self.lock = lock
        self.record = record
        self.project = project
        self.git_dir = git_dir_of(checkout, path)
        # Keeps the base from garbage collection after the landing branch was rewritten.
        self._base_ref = f"refs/claudebench/bases/{path.name}"
        settings = (*GIT_SETTINGS, *checkout.filters)
        timeout_s = SANDBOXED_GIT_TIMEOUT_S if project.sandbox else None
        options = (f"--git-dir={self.git_dir}", f"--work-tree={path}", *settings)
        self.git = Git(path, options, (lock,), timeout_s=timeout_s, checkout=checkout.top)
        self.tools_dir, self.environment, self._overlay = plan_tools(checkout, path)
        self.environment["PORT"] = str(record.port)
        self.environment["WORKTREE_ID"] = identify_worktree(checkout, path)
        # With the user's own value, a check's `docker compose down` would stop the user's containers.
        self.environment["COMPOSE_PROJECT_NAME"] = self.environment["WORKTREE_ID"]
        self.sandbox: Sandbox | None = None
        if project.sandbox:
            self.sandbox = Sandbox(
                worktree=path,
                checkouts=(checkout.main, checkout.top),
                repository=GitView(self.git, self.git_dir, checkout.common_dir, branch),
                project=project,
                network=network,
            )

    @property
    def is_intact(self) -> bool:
        """Whether the worktree exists with its index, and its last move was finished."""
        exists = (self.path / ".git").is_file() and not self.path.is_symlink()
        return exists and (self.git_dir / "index").is_file() and not self.record.moving_to

    @property
    def has_switched_sandbox(self) -> bool:
        """Whether the sandbox was switched on or off since the worktree's packages were installed."""
        return self.record.is_sandboxed != bool(self.sandbox)

    @property
    def admission(self) -> FileAdmission:
        """Decides which of the user's files are copied here."""
        return self.sandbox.admission if self.sandbox else self.checkout.admission

    async def list_included(self) -> list[str]:
        """Return the ignored files that this worktree gets. A sandbox needs the user's confirmation."""
        included = await list_included(self.project, self.checkout)
        return select_confirmed(included, self.project, self.checkout) if self.sandbox else included

    def save(self, **fields: Any) -> None:
        """Change fields of the record, and replace its file atomically.

        `fields` are attributes of `WorktreeRecord` and their new values.
        """
        self.record = msgspec.structs.replace(self.record, **fields)
        file = self.checkout.common_dir / RECORDS / f"{self.path.name}.json"
        temporary = file.with_suffix(".new")
        temporary.write_text(json.dumps(msgspec.to_builtins(self.record)))  # `json` accepts paths that are not UTF-8
        temporary.replace(file)

    async def finish_sanitising(self) -> None:
        """Sanitise the worktree if its worker was killed while a sandboxed program ran."""
        sanitiser = WorktreeSanitiser(self.path, self.git_dir)
        if sanitiser.is_pending:
            await asyncio.to_thread(sanitiser.sanitise)

    def attach(self) -> None:
        """Create or repair the links between worktree and repository (gitrepository-layout), and remove stale locks."""
        for folder in (self.path, self.git_dir):
            if folder.is_symlink():
                folder.unlink()
            folder.mkdir(parents=True, exist_ok=True)
        branch_lock = self.checkout.common_dir / "refs" / "heads" / f"{self.branch}.lock"
        base_lock = self.checkout.common_dir / f"{self._base_ref}.lock"
        for leftover in (*self.git_dir.glob("*.lock"), self.git_dir / "config.worktree", branch_lock, base_lock):
            erase(leftover)
        if not (self.git_dir / "HEAD").exists():
            (self.git_dir / "reftable").mkdir(exist_ok=True)  # needed if the repository has this format
            (self.git_dir / "HEAD").write_text(f"ref: refs/heads/{self.branch or 'claudebench/check'}\n")
        dot_git = self.path / ".git"
        _repair_pointer(self.git_dir / "commondir", "../..")
        _repair_pointer(dot_git, f"gitdir: {self.git_dir}")
        _repair_pointer(self.git_dir / "gitdir", str(dot_git))
        link_neighbours(self.project, self.checkout)
        if self._overlay:
            self._overlay.create()
        if self.sandbox:
            self.sandbox.create_folders()

    async def move_to(self, commit: str, **fields: Any) -> None:
        """Reset the tracked files and HEAD to a commit. `fields` are saved in the record before the reset begins."""
        self.save(moving_to=commit, **fields)
        self.attach()
        await self.git.run("read-tree", "--reset", "-u", commit)
        await self.set_head(commit)
        self.save(moving_to="")

    async def set_head(self, commit: str) -> None:
        """Move the branch and check it out, without changing a file. A merge, rebase or bisection is forgotten."""
        if self.branch:
            updates = f"update refs/heads/{self.branch} {commit}\nupdate {self._base_ref} {self.record.base}\n"
            await self.git.run("update-ref", "--stdin", stdin=os.fsencode(updates))
            if not self._is_on_branch():
                await self.git.run("symbolic-ref", "HEAD", f"refs/heads/{self.branch}")
        else:
            await self.git.set_ref("HEAD", commit, "--no-deref")
        for pattern in UNFINISHED:
            for state_file in list(self.git_dir.glob(pattern)):
                erase(state_file)

    def _is_on_branch(self) -> bool:
        """Return whether the file HEAD shows that the branch is checked out. With reftable, it shows nothing."""
        if (self.checkout.common_dir / "reftable").exists():
            return False
        return read_small(self.git_dir / "HEAD") == os.fsencode(f"ref: refs/heads/{self.branch}\n")

    async def delete_refs(self) -> None:
        """Delete the branch, and the ref that keeps its base."""
        deletions = f"delete refs/heads/{self.branch}\ndelete {self._base_ref}\n"
        await self.checkout.git.run("update-ref", "--stdin", stdin=os.fsencode(deletions))

    async def list_files(self, *options: str) -> list[ListedFile]:
        """Return untracked files, submodules, flagged or unmerged files, and what the `ls-files` options add."""
        output = await self.git.run("ls-files", "-z", "-v", "--stage", "--cached", "--others", *options)
        files = []
        for line in output.split("\0"):
            if not line or line.startswith(("H 10", "H 12")):  # the ordinary entry of a file or a symbolic link
                continue
            tag, _, rest = line.partition(" ")
            if tag == "?":
                files.append(ListedFile(tag, entry="", path=rest))
            else:
                entry, path = rest.split("\t", 1)
                files.append(ListedFile(tag, entry, path))
        return files

    def walk(self, name: str) -> Iterator[str]:
        """Yield a relative path and all paths below it, without entering caches or symbolic links."""
        if not self.is_behind_link(name):
            yield from self._walk(name.rstrip("/"))

    def _walk(self, name: str) -> Iterator[str]:
        path = self.path / name
        yield name
        if not path.is_symlink() and path.is_dir() and not self.is_cache(name):
            for child in sorted(path.iterdir()):
                yield from self._walk(f"{name}/{child.name}")

    def walk_files(self, name: str) -> list[str]:
        """Return the files and links at or below a path, except caches."""
        paths = [path for path in self.walk(name) if not self.is_cache(path)]
        return [path for path in paths if (self.path / path).is_symlink() or (self.path / path).is_file()]

    def task_files_in(self, name: str) -> list[str]:
        """Return the files and links at or below a path, except caches and the setup's output."""
        return [path for path in self.walk_files(name) if not self.is_from_setup(path)]

    def has_markers(self, name: str) -> bool:
        """Return whether a file has conflict markers."""
        return bool(CONFLICT_MARKER.search(read_small(self.path / name) or b""))

    def is_behind_link(self, name: str) -> bool:
        """Return whether a directory above a file is a symbolic link, which can lead out of the worktree."""
        return any((self.path / parent).is_symlink() for parent in reversed(Path(name).parents))

    def has_folder(self, name: str) -> bool:
        """Return whether a path is a folder inside the worktree, also after following its symbolic links."""
        folder = self.path / name
        return os.path.isdir(folder) and folder.resolve().is_relative_to(self.path.resolve())  # noqa: PTH112

    def is_cache(self, name: str) -> bool:
        """Return whether a path is a cache that tools can recreate, judging by its name or by a marker file in it."""
        if self.checkout.is_cache(name):
            return True
        return any(os.path.lexists(self.path / name / marker) for marker in CACHE_MARKERS)

    def is_from_setup(self, name: str) -> bool:
        """Return whether the setup wrote a file, and it has not changed since.

        The stamp (size and change time) is compared first, so that most files need not be read.
        """
        if self.has_setup_stamp(name):
            return True
        _, _, digest = self.record.setup_files.get(name, "").partition(" ")
        return bool(digest) and digest == _digest(self.path / name)

    def has_setup_stamp(self, name: str) -> bool:
        """Return whether the setup was the last to write a file."""
        stamp, _, _ = self.record.setup_files.get(name, "").partition(" ")
        return stamp == _stamp(self.path / name)

    async def list_manifests(self) -> list[str]:
        """Return the tracked files that declare dependencies, or that the setup command names."""
        tracked = await self.git.run("ls-files", "-z")
        return select_manifests(tracked.split("\0"), self.project)

    async def list_uncommitted(self) -> list[str]:
        """Return the modified, untracked and ignored paths. A new directory or a submodule is a single path."""
        files = await self.list_files("--modified", "--directory")
        return list(dict.fromkeys(file.path for file in files))

    async def setup_digest(self, commit: str, included: list[str]) -> str:
        """Return a digest of the setup's inputs. The setup must run again when it changes.

        It covers the command, the included files, and the commit's manifests, submodules and files that it names.
        """
        project = self.project
        tree_entries = []
        if project.setup:
            words = named_files(project.setup, project.directory)
            tree = await self.checkout.git.run("ls-tree", "-r", "-z", commit)
            for entry in tree.split("\0"):
                _, _, path = entry.partition("\t")
                if path in words or entry.startswith(SUBMODULE) or MANIFESTS.search(path):
                    tree_entries.append(entry)
        stamps = [(path, _stamp((self.checkout.top / path).resolve())) for path in included]
        sandbox = self.sandbox.setup_inputs if self.sandbox else ()
        inputs = (SETUP_VERSION, project.setup, project.directory, tree_entries, stamps, self._overlay, *sandbox)
        return hashlib.sha256(ascii(inputs).encode()).hexdigest()

    async def run(self, role: CommandRole, on_output: Callable[[bytes], None]) -> CheckResult:
        """Run the setup or the check in the project's folder."""
        project = self.project
        command = project.check if role is CommandRole.CHECK else project.setup
        name = role.name_command(command)
        if project.unconfirmed and not self.sandbox:
            return CheckResult("failed", name, output=f"[ClaudeBench: {UNCONFIRMED}]")
        if not self.has_folder(project.directory):
            problem = f"the project's folder {project.directory} is missing, or links out of the repository"
            return CheckResult("failed", name, output=f"[ClaudeBench: {problem}]")
        environment = {**self.environment, "PWD": str(self.path / project.directory)}
        if role is CommandRole.CHECK:
            environment["CI"] = "true"  # not for agents: Claude Code logs in differently under CI
        if is_script(command):
            command = f"set -e; {command}"
        with self.protect_settings():
            result = await self.run_shell(command, environment, project.timeout_s, on_output)
        return msgspec.structs.replace(result, command=name)

    def protect_settings(self, *, is_for_agent: bool = False) -> AbstractContextManager[None]:
        """Keep programs from changing the user's git settings and hooks during a block. A sandbox already does."""
        if self.sandbox:
            return nullcontext()
        return private_settings(self.git_dir, self.checkout.common_dir, is_for_agent=is_for_agent)

    async def run_shell(
        self,
        command: str,
        environment: Mapping[str, str],
        timeout_s: float,
        on_output: Callable[[bytes], None],
        mounts: Sequence[Mount] = (),
    ) -> CheckResult:
        """Run a shell command. If the worktree has a sandbox, it runs in there, with the additional `mounts`."""
        logs = FailureLogs(self.checkout.common_dir)
        if not self.sandbox:
            return await run_shell(command, environment, timeout_s, self.lock, on_output, logs=logs)
        access = await self.sandbox.prepare(environment, command.partition(" ")[0], can_move_refs=True)
        async with self.sandbox.open(access + SandboxAccess(mounts)) as confinement:
            return await run_shell(
                command, access.variables, timeout_s, self.lock, on_output, logs=logs, confinement=confinement
            )

    async def set_up(
        self, digest: str, included: list[str], task_files: list[str], on_output: Callable[[bytes], None]
    ) -> None:
        """Copy the included files and run the setup. Record all uncommitted files except `task_files` as its output.

        Raises:
            SetupFailed: the command failed.
        """
        project = self.project
        possible_secrets = {path for path in included if not self.checkout.is_cache(path)}
        possible_secrets.update(self.record.included)
        self.save(setup="", task_files=task_files, included=sorted(possible_secrets), is_trimmed=False)
        self.attach()  # `undo_setup` deletes the tools and the sandbox's home
        if self.sandbox:
            self._delete_copies(possible_secrets.difference(included))
        await asyncio.to_thread(self.copy_from_checkout, included)
        result = None
        if project.setup:
            with SandboxCaches(self.path.parent).filling() if self.sandbox else nullcontext():
                result = await self.run(CommandRole.SETUP, on_output)
            self.attach()
        listed = await self.list_files("--modified", "--directory") if result or included else []
        untracked = [file.path for file in listed if file.is_untracked]
        if not self.sandbox:  # a sandbox cannot write through links, and a copy would hand it any file that it names
            await asyncio.to_thread(unshare, self.path, untracked, self.checkout.top)
        work = set(task_files)
        if project.check and result and not result.has_failed:
            # No commit passes while the setup changes a tracked file, so an updated lock file must land with the task.
            work.update(file.path for file in listed if file.is_modified and not file.is_submodule)
        setup_files = await asyncio.to_thread(self.stamp_files, [file.path for file in listed], work)
        if result and result.state == "failed":
            self.save(task_files=None, setup_files=setup_files)
            raise SetupFailed(project.setup_name, result.output, timed_out=result.timed_out, log_id=result.log_id)
        stale = self.record.stale_manifests
        if result:  # it cannot have installed what the agent has yet to resolve
            stale = [path for path in stale if self.has_markers(path)]
        self.save(setup=digest, task_files=None, setup_files=setup_files, stale_manifests=stale)

    def _delete_copies(self, names: set[str]) -> None:
        """Delete the copies that an earlier setup got, unless the task has changed them."""
        for name in names:
            if not self.is_behind_link(name) and self.is_from_setup(name):
                erase(self.path / name)

    def copy_from_checkout(self, names: list[str]) -> None:
        """Copy files from the user's checkout. Never overwrite the task's work, or write through a symbolic link."""
        task_files = self.record.task_files or []
        admission = self.admission
        copied = []
        for name in names:
            source = self.checkout.top / name
            copy = self.path / name
            if self.is_behind_link(name) or name in task_files or os.path.isdir(copy):  # noqa: PTH112
                continue
            is_link_to_file = source.is_symlink() and source.is_file() and not self.checkout.is_cache(name)
            target = admission.admit(source) if is_link_to_file else None
            with suppress(FileExistsError, NotADirectoryError):  # the commit has a file in place of the directory
                copy.parent.mkdir(parents=True, exist_ok=True)
                erase(copy)
                shutil.copy2(target.real if target else source, copy, follow_symlinks=False)
                copied.append(name)
        relocate([self.path / name for name in copied], self.checkout.top, self.path)
        if self.sandbox:  # `unshare` copies what a link leads to
            copied = [name for name in copied if _leads_to_admitted_file(self.path / name, admission)]
        unshare(self.path, copied, self.checkout.top)  # before the setup can install through a link

    def stamp_files(self, names: list[str], excluded: set[str]) -> dict[str, str]:
        """Return the stamp and digest of each path at or below `names`, except bytecode and `excluded`."""
        stamps = {}
        for name in names:
            for path in self.walk(name):
                if path not in excluded and not BYTECODE.search(path):
                    stamps[path] = f"{_stamp(self.path / path)} {_digest(self.path / path)}"
        return stamps

    async def delete(self) -> None:
        """Delete the worktree. It is renamed first, because a half-deleted one would look like the task's change."""
        tools = [] if self.git_dir.is_symlink() else [self.tools_dir]
        discard([sandbox_folder(self.path), self.path, *tools], self.path.parent)
        erase(self.git_dir / "gitdir")  # first, because git ignores a worktree without this file
        erase(self.git_dir)
        self.save(
            setup="",
            task_files=None,
            setup_files={},
            included=[],
            lent_files={},
            moving_to="",
            is_sandboxed=bool(self.sandbox),
        )


def select_manifests(paths: list[str], project: Project) -> list[str]:
    """Return the paths that declare dependencies, or that the setup command names."""
    named = named_files(project.setup, project.directory)
    return [path for path in paths if path in named or MANIFESTS.search(path)]


def named_files(command: str, directory: str) -> set[str]:
    """Return the paths that a shell command may read when it runs in `directory`: one for each of its words."""
    words = re.findall(r"[^\s'\";&|<>()=]+", command)
    return {os.path.normpath(Path(directory, word)) for word in words}


def _repair_pointer(file: Path, line: str) -> None:
    """Make a file contain exactly this line. A directory in its place stays, because it may be a repository."""
    content = os.fsencode(f"{line}\n")
    if not file.is_symlink() and (file.is_dir() or read_small(file) == content):
        return
    erase(file)
    file.write_bytes(content)


def _leads_to_admitted_file(path: Path, admission: FileAdmission) -> bool:
    """Return whether a path is a link with an absolute, admitted target. Programs decide where a relative one leads."""
    return path.is_symlink() and admission.admit(path.readlink()) is not None


def _stamp(path: Path) -> str:
    """Return a value that changes whenever a file changes, without reading the file."""
    try:
        status = path.lstat()
    except OSError:
        return "missing"
    return "directory" if S_ISDIR(status.st_mode) else f"{status.st_size}:{status.st_ctime_ns}"


def _digest(path: Path) -> str:
    """Return a hash of a small regular file, or '' for anything else."""
    content = read_small(path)
    return "" if content is None else hashlib.sha256(content).hexdigest()[:32]
