"""Judges the merge queue by reflogs and file contents. It reads no trailer, and uses none of the queue's code."""

from __future__ import annotations

from collections import defaultdict
from contextlib import contextmanager
from typing import TYPE_CHECKING, NamedTuple

from tests.model.merge_queue.toy_project import find_damage, name_in, names_in, versions_in
from tests.support.git import git

from claudebench.work.model import LANDED

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.model.merge_queue.toy_project import Files, ToyWork

ABSENT = -1  # the version of work that a commit lacks


class BranchMove(NamedTuple):
    """An entry of a reflog."""

    old: str
    new: str


class GitAuditor:
    """The invariants. `hub` has the landing branch and the target: it is the remote, or else the only clone."""

    def __init__(self, hub: Path, clones: list[Path], works: dict[str, ToyWork]) -> None:
        self.passed: list[Files] = []
        self.landed_versions: dict[str, int] = {}  # the latest that the landing branch has ever had
        self._hub = hub
        self._clones = clones
        self._works = works
        self._files: dict[str, Files] = {}  # by commit
        self._judged_commits: set[str] = set()
        self._reflog_lengths: dict[Path, int] = {}
        self._skip_moves()

    def read_files(self, repository: Path, commit: str) -> Files:
        """Return the files of a commit, which must be given by its id."""
        if commit not in self._files:
            files: Files = defaultdict(str)
            for line in git(repository, "grep", "-e", "", commit).splitlines():
                _, path, text = line.split(":", 2)
                files[path] += f"{text}\n"
            self._files[commit] = dict(files)
        return self._files[commit]

    def read_versions(self, branch: str) -> dict[str, int]:
        """Return the versions on a branch of the hub, which need not exist."""
        moves = _read_reflog(_reflog_path(self._hub, branch))
        return versions_in(self.read_files(self._hub, moves[-1].new)) if moves else {}

    def list_unmerged(self) -> list[str]:
        """Return the work of which the landing branch has a later version than the target."""
        merged = self.read_versions("main")
        return [name for name, version in self.read_versions(LANDED).items() if version > merged.get(name, ABSENT)]

    @contextmanager
    def by_hand(self) -> Iterator[None]:
        """Exempt the moves during the block, which a person makes."""
        self.audit()
        yield
        self._skip_moves()

    def forget_clone(self) -> None:
        """Expect only the work that is still there, after the user has deleted a clone."""
        present = self.read_versions("main") | self.read_versions(LANDED)
        for name, version in list(self.landed_versions.items()):
            is_only_in_clones = self._hub in self._clones or self._works[name].is_dropped
            if is_only_in_clones or self._works[name].reported_version >= version:
                self.landed_versions[name] = present.get(name, ABSENT)

    def audit(self) -> None:
        """Assert what must hold at any moment, also right after a kill."""
        for move in self._take_moves(self._hub, LANDED):
            self._judge_tip(self._hub, move.new, LANDED)
            self._note_landed(versions_in(self.read_files(self._hub, move.new)))
        for clone in self._clones:
            for move in self._take_moves(clone, "main"):
                self._judge_tip(clone, move.new, "main")
                self._judge_merge(clone, move)
        assert not self._take_moves(self._hub, "main"), "the queue has pushed to the target"
        in_series = self.read_versions(LANDED)
        merged = self.read_versions("main")
        for name, version in self.landed_versions.items():
            if version > max(in_series.get(name, ABSENT), merged.get(name, ABSENT)):
                assert self._is_saved(self._works[name], version), f"version {version} of {name} is lost"

    def _judge_tip(self, repository: Path, tip: str, branch: str) -> None:
        files = self.read_files(repository, tip)
        assert files in self.passed, f"{branch} has moved to a tree that has not passed: {tip}"
        assert not find_damage(files), f"{branch} has {find_damage(files)}: {tip}"
        for line in git(repository, "log", "--format=%H %P:%s", tip).splitlines():
            ids, _, subject = line.partition(":")
            commit, *parents = ids.split()
            assert len(parents) <= 1, f"{branch} has the merge commit {commit}"
            if parents and not subject.startswith("By hand") and commit not in self._judged_commits:
                self._judge_commit(repository, commit, parents[0], name=name_in(subject))

    def _judge_commit(self, repository: Path, commit: str, parent: str, name: str) -> None:
        """Assert that a commit advances its own work and no other. So it is neither a revert nor a second copy."""
        before = versions_in(self.read_files(repository, parent))
        after = versions_in(self.read_files(repository, commit))
        progress = after.pop(name, ABSENT) - before.pop(name, ABSENT)
        assert progress >= 0, f"{commit} reverts {name}"
        assert progress or self._works[name].is_disguised, f"{commit} repeats {name}"
        assert after == before, f"{commit} of {name} changes other work"
        self._judged_commits.add(commit)

    def _judge_merge(self, clone: Path, move: BranchMove) -> None:
        assert not git(clone, "rev-list", move.old, f"^{move.new}"), "a merge has rewritten main"
        versions = versions_in(self.read_files(clone, move.new))
        pulled = [entry.new for entry in _read_reflog(clone / ".git/logs/refs/remotes/origin/main")]
        for line in git(clone, "log", "--format=%H %s", move.new, "--not", move.old, *pulled).splitlines():
            commit = line.split()[0]
            name = name_in(line)
            assert name in self._works, f"a former commit of the target is back: {line}"
            work = self._works[name]
            assert not work.is_dropped, f"{name} was merged although it is dropped"
            assert versions[name] == work.rejections, f"{name} was merged although it is rejected"
            has_secret = name in names_in(self.read_files(clone, commit), "secrets")
            assert not (has_secret and work.rejections), f"the history of main has the secret of {name}"

    def _is_saved(self, work: ToyWork, version: int) -> bool:
        # Any machine must be able to restore an evicted change. Dropped work is never pushed again.
        repositories = [self._hub, *self._clones] if work.is_dropped else [self._hub]
        pattern = f"refs/heads/claudebench/{work.name if work.is_task else 'commit'}-*.*"
        for repository in repositories:
            for commit in git(repository, "for-each-ref", "--format=%(objectname)", pattern).split():
                if versions_in(self.read_files(repository, commit)).get(work.name, ABSENT) >= version:
                    return True
        return any(self._is_kept_as_merged(clone, work, version) for clone in self._clones)

    def _is_kept_as_merged(self, clone: Path, work: ToyWork, version: int) -> bool:
        commits = git(clone, "for-each-ref", "--format=%(objectname)", "refs/claudebench/merged/").split()
        return any(versions_in(self.read_files(clone, commit)).get(work.name, ABSENT) >= version for commit in commits)

    def _note_landed(self, versions: dict[str, int]) -> None:
        for name, version in versions.items():
            self.landed_versions[name] = max(version, self.landed_versions.get(name, ABSENT))

    def _skip_moves(self) -> None:
        self._note_landed(self.read_versions(LANDED))
        self._take_moves(self._hub, LANDED)
        for repository in (self._hub, *self._clones):
            self._take_moves(repository, "main")

    def _take_moves(self, repository: Path, branch: str) -> list[BranchMove]:
        """Return a branch's moves since the last call."""
        path = _reflog_path(repository, branch)
        moves = _read_reflog(path)
        new_moves = moves[self._reflog_lengths.get(path, 0) :]
        self._reflog_lengths[path] = len(moves)
        return new_moves


def _reflog_path(repository: Path, branch: str) -> Path:
    git_dir = repository if repository.suffix == ".git" else repository / ".git"
    return git_dir / "logs/refs/heads" / branch


def _read_reflog(path: Path) -> list[BranchMove]:
    lines = path.read_text().splitlines() if path.exists() else []
    return [BranchMove(*line.split()[:2]) for line in lines]
