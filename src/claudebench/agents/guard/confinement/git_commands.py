"""Decides which git commands a task's agent may run.

The server cannot read the user's aliases. An alias cannot replace a built-in subcommand, so unknown ones are refused.
"""

from __future__ import annotations

import os.path
import re
from itertools import pairwise
from typing import TYPE_CHECKING

from claudebench.agents.guard.confinement import refusals
from claudebench.agents.guard.confinement.places import PROTECTED, Place
from claudebench.agents.guard.facts.argv import read_arguments
from claudebench.base.shell.programs.git import subcommand_index

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from claudebench.agents.guard.confinement.places import Places
    from claudebench.agents.guard.rules.rule import Rule
    from claudebench.base.shell import ShellCommand

_READING = frozenset({
    "", "annotate", "archive", "blame", "cat-file", "check-attr", "check-ignore", "check-mailmap", "check-ref-format",
    "cherry", "count-objects", "describe", "diff", "diff-files", "diff-index", "diff-tree", "difftool", "fast-export",
    "for-each-ref", "fsck", "grep", "hash-object", "help", "log", "ls-files", "ls-remote", "ls-tree", "merge-base",
    "merge-tree", "name-rev", "patch-id", "range-diff", "rev-list", "rev-parse", "shortlog", "show", "show-branch",
    "show-ref", "status", "stripspace", "var", "verify-commit", "verify-pack", "verify-tag", "version", "whatchanged",
})  # fmt: skip
# These change only the worktree in which they run, except in the forms that `_changes_shared_refs` finds.
_LOCAL = frozenset({
    "add", "am", "apply", "bisect", "bundle", "checkout", "checkout-index", "cherry-pick", "clang-format", "clean",
    "cliff", "commit", "commit-tree", "fetch", "format-patch", "interpret-trailers", "lfs", "merge", "merge-file",
    "mergetool", "mktree", "mv", "pull", "read-tree", "rebase", "rerere", "reset", "restore", "revert", "rm", "stage",
    "submodule", "subtree", "switch", "update-index", "write-tree",
})  # fmt: skip
_CHANGING_REFS = frozenset({
    "branch", "fast-import", "filter-branch", "filter-repo", "gc", "notes", "pack-refs", "prune", "reflog", "repack",
    "replace", "stash", "symbolic-ref", "tag", "update-ref", "worktree",
})  # fmt: skip
_CHANGING_SETTINGS = frozenset({"config", "maintenance", "remote", "sparse-checkout"})
_CREATING = frozenset({"clone", "init"})
KNOWN_SUBCOMMANDS = _READING | _LOCAL | _CHANGING_REFS | _CHANGING_SETTINGS | _CREATING

# These patterns match the start of `GitCommand.phrase`.
_PUSHES = re.compile(r"(push|send-pack|http-push|receive-pack|(subtree|lfs) (pre-)?push|svn dcommit|p4 submit) ")
_LISTS = re.compile(
    r"(stash|worktree|notes|sparse-checkout) (list|show) |remote (show|get-url) |(remote|notes|submodule|replace) $"
    r"|reflog (?!expire |delete |drop )|submodule (status|summary) |lfs (ls-files|status|env|version) "
)
_SETS_UP = re.compile(r"lfs (install|uninstall|update) |submodule (deinit|set-url|sync) ")
_REWRITES = re.compile(r"lfs (migrate (import|export)|prune) ")

_COMMIT_OR_FILE = re.compile(
    r"[0-9a-f]{7,64}$|(\w+_)?HEAD($|@)|v?\d+\.\d+\.\d+$|origin/|\.|.*([~^*]|/$|\.(?!x$)[A-Za-z]\w*$)"
)
_PATH_VARIABLES = frozenset({"GIT_DIR", "GIT_COMMON_DIR", "GIT_INDEX_FILE", "GIT_CONFIG"})
_VALUE_OPTIONS = {
    "branch": "--sort --format",
    "tag": "--sort --format",
    "config": "-f --file --blob --type --default",
    "clone": "-b --branch -c --config -o --origin --depth --filter --reference -j --jobs",
    "init": "-b --initial-branch",
    "rebase": "--onto -x --exec -s --strategy -X --strategy-option",
    "subtree": "-P --prefix -m --message",
    "stash": "-m --message",
    "push": "-o --push-option",
}


class GitCommand:
    """A git command, split at its subcommand. `git-push` is read as `git push`."""

    def __init__(self, command: ShellCommand) -> None:
        words = (*command.program.split("-", 1), *command.words[1:])
        start = subcommand_index(words)
        self.directory = command.directory
        self.global_options = words[1:start]
        self.words = words[start:]
        self.name = self.words[0] if self.words else ""
        self._arguments = read_arguments(self.words, _VALUE_OPTIONS.get(self.name, "").split())
        self.operands = self._arguments.operands
        self.phrase = " ".join((self.name, *self.operands, ""))  # each word is followed by a space
        self.shows_help = self.words[1:] in (("-h",), ("--help",))
        self.pushes = _PUSHES.match(self.phrase) is not None and not self.shows_help

    def has(self, options: str) -> bool:
        """Whether the subcommand has one of the options, which are separated by spaces."""
        return any(self._arguments.has(option, abbreviated=True) for option in options.split())


def check_git(git: GitCommand, variables: Mapping[str, str], places: Places) -> Rule | None:
    """Return the rule that refuses a git command, if any. `variables` are all that its command line sets."""
    if any(places.locate(path, git.directory) in PROTECTED for path in _written_paths(git)):
        return refusals.SETTINGS if git.name == "config" else refusals.OUTSIDE
    if git.name in _CREATING or _only_reads(git):
        return None
    named = [variables[name] for name in _PATH_VARIABLES if name in variables]
    named += _values_of(git.global_options, "--git-dir")
    if "GIT_WORK_TREE" in variables or _values_of(git.global_options, "--work-tree"):
        named.append(places.paths.cwd or ".")  # the repository is still the working directory's
    repositories = {places.locate(path, git.directory) for path in (".", *named)}
    if repositories == {Place.TEMPORARY}:
        return _check_in_scratch_repository(git, places)
    if git.pushes:
        return refusals.PUSH
    if not repositories <= {Place.OWN, Place.UNKNOWN, Place.TEMPORARY}:
        return refusals.OUTSIDE
    return _check_in_worktree(git, places)


def _check_in_scratch_repository(git: GitCommand, places: Places) -> Rule | None:
    if git.pushes:
        # A remote's name can stand for the user's repository, as `origin` does in a clone.
        target = git.operands[0] if git.operands else ""
        is_scratch = target.startswith(("/", ".")) and places.locate(target, git.directory) is Place.TEMPORARY
        return None if is_scratch else refusals.SCRATCH_PUSH
    if git.name == "config" and git.has("--global --system"):
        return refusals.SETTINGS
    return None if git.name in KNOWN_SUBCOMMANDS else refusals.ALIAS


def _check_in_worktree(git: GitCommand, places: Places) -> Rule | None:
    edits_other_file = git.name == "config" and _written_paths(git)  # such as .gitmodules
    if edits_other_file or git.phrase.startswith("remote update "):
        return None
    if git.name in _CHANGING_SETTINGS or _SETS_UP.match(git.phrase):
        return refusals.SETTINGS
    if _changes_shared_refs(git, places):
        return refusals.STASH if git.name == "stash" else refusals.REFS
    return None if git.name in _LOCAL else refusals.ALIAS


def _only_reads(git: GitCommand) -> bool:
    if git.name in _READING or git.shows_help or _LISTS.match(git.phrase):
        return True
    if git.name in ("branch", "tag"):
        lists = not git.operands or git.has("-l --list --contains --no-contains --merged --no-merged --points-at")
        return lists and not git.has("-d -D --delete -u --set-upstream-to --unset-upstream --edit-description")
    if git.name == "config":
        if git.has("-e --edit --unset --unset-all --remove-section") or git.operands == ["edit"]:
            return False
        gets = git.has("--get --get-all --get-regexp --get-urlmatch") or git.operands[:1] == ["get"]
        return gets or len(git.operands) <= 1
    return git.name == "symbolic-ref" and len(git.operands) == 1 and not git.has("-d --delete")


def _changes_shared_refs(git: GitCommand, places: Places) -> bool:
    if git.name in ("checkout", "switch"):
        return _enters_other_branch(git, places)
    if git.name in ("fetch", "pull"):
        targets = [refspec.partition(":")[2] for refspec in git.operands[1:]]
        sets_refspec = any(".fetch=" in option for option in git.global_options)
        has_local_target = any(target and not target.startswith("refs/remotes/") for target in targets)
        return has_local_target or sets_refspec or git.has("--refmap --stdin -P") or "--prune-tags" in git.words
    if git.name == "rebase":
        branches = git.operands if git.has("--root") else git.operands[1:]
        return git.has("--update-refs") or not {*branches} <= {"HEAD", places.worktree.branch}
    if git.name == "subtree":
        return git.has("-b --branch")
    return git.name in _CHANGING_REFS or _REWRITES.match(git.phrase) is not None


def _enters_other_branch(git: GitCommand, places: Places) -> bool:
    """Whether a `checkout` or `switch` creates a branch, or enters one that the next commit would move."""
    if git.has("-b -B -c -C -t --create --orphan --track") or any(word.startswith("--force-c") for word in git.words):
        return True
    if len(git.operands) != 1 or git.has("-d --detach -p --patch --ours --theirs"):
        return False
    target = git.operands[0]
    if target in ("-", places.worktree.branch):
        return False
    if git.name == "switch":
        return True
    is_path = "--" in git.words[:-1] or os.path.lexists(places.paths.absolute(target, git.directory))
    return not is_path and not _COMMIT_OR_FILE.match(target)


def _written_paths(git: GitCommand) -> list[str]:
    """Return the paths that a command writes, apart from its repository."""
    if git.name == "config":
        return [] if _only_reads(git) else _values_of(git.words, "-f", "--file")
    if git.name in _CREATING:
        folders = git.operands[1:] if git.name == "clone" else git.operands
        return (folders or ["."]) + _values_of(git.words, "--separate-git-dir")
    if git.phrase.startswith(("bundle create ", "worktree add ")):
        return git.operands[1:2]
    if git.name in ("archive", "format-patch"):
        return _values_of(git.words, "-o", "--output", "--output-directory")
    return _values_of(git.words, "--output", "--directory", "--prefix")


def _values_of(words: Sequence[str], *options: str) -> list[str]:
    values = []
    for word, following in pairwise((*words, "")):
        name, _, value = word.partition("=")
        if name in options:
            values.append(value or following)
    return values
