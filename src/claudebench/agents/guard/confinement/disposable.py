"""Finds the changes that need no approval, because they end with the task.

A file is *disposable* if it lies in the task's temporary folder. In a sandbox, so is every file outside the worktree,
except those that the sandbox shares with the user. The guard treats a change of such a file as one in `/tmp`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.agents.guard.confinement.places import Places
from claudebench.agents.guard.facts.changed_files import runs_here
from claudebench.agents.guard.facts.tools import folder_of, kind_of, paths_of
from claudebench.agents.guard.paths.call_paths import PathClassifier
from claudebench.base.known_agents import KNOWN_AGENTS

if TYPE_CHECKING:
    from claudebench.agents.guard.model import TaskWorktree, ToolCall
    from claudebench.agents.guard.paths.path_classes import PathClass
    from claudebench.agents.guard.rules.rule_set import Hit, RuleSet
    from claudebench.base.shell import ShellScript

FILE_RULES = frozenset({
    "delete-outside", "delete-workspace", "delete-repository", "delete-credentials", "write-outside", "unpack-over",
    "profile-change", "git-hooks", "keys-write", "credentials-file", "permissions-keys", "secret-written",
    "project-overwrite",
})  # fmt: skip
"""The rules that protect files of this machine from changes. A rule about reading or the network always applies."""
_TEMPORARY: frozenset[PathClass] = frozenset({"temporary"})


class DisposableFiles(PathClassifier):
    """Classifies the paths of one call. A disposable path is only `temporary`."""

    def __init__(self, call: ToolCall, worktree: TaskWorktree, own_directories: tuple[str, ...] = ()) -> None:
        super().__init__(folder_of(call), call.home, call.root, own_directories, call)
        self._places = Places(call, worktree)
        self._tool = call.tool

    def classify(self, word: str, directory: str = "") -> frozenset[PathClass]:
        return _TEMPORARY if self._is_disposable(word, directory) else super().classify(word, directory)

    def classify_entry(self, word: str, directory: str = "") -> frozenset[PathClass]:
        return _TEMPORARY if self._is_disposable(word, directory) else super().classify_entry(word, directory)

    def filter_command_hits(self, hits: list[Hit], script: ShellScript, rules: RuleSet) -> list[Hit]:
        """Return the hits of a script, except the questions and warnings that only disposable files cause."""
        if not any(map(_can_be_dropped, hits)):
            return hits
        remaining = rules.match_script(script, self, self._tool)
        if any(hit.command is None for hit in remaining):  # the check is incomplete
            return hits
        return [hit for hit in hits if hit in remaining or not _can_be_dropped(hit)]

    def filter_file_hits(self, hits: list[Hit], path: str) -> list[Hit]:
        """Do the same for the hits of a file that a tool writes."""
        return [hit for hit in hits if not (_can_be_dropped(hit) and self._is_disposable(path))]

    def _is_disposable(self, word: str, directory: str = "") -> bool:
        is_local_tool = not self._tool.lower().startswith("mcp__")  # an MCP server can have another machine's files
        return is_local_tool and self._places.is_disposable(word, directory)


def uses_only_disposable_files(call: ToolCall, worktree: TaskWorktree) -> bool:
    """Whether a call is one of an agent's own file tools, and every path that it names is disposable."""
    reads = any(call.tool in agent.reading_tools for agent in KNOWN_AGENTS.values())
    writes = kind_of(call.tool, call.params) == "write" and not call.tool.lower().startswith("mcp__")
    paths = paths_of(call) if reads or writes else []
    places = Places(call, worktree)
    return bool(paths) and all(isinstance(path, str) and places.is_disposable(path) for path in paths)


def _can_be_dropped(hit: Hit) -> bool:
    """A denial stays, because it makes nobody wait."""
    is_local = hit.command is None or runs_here(hit.command)
    return is_local and hit.rule.id in FILE_RULES and hit.rule.action in ("ask", "warn")
