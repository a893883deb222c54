"""Checks whether a file that a tool writes, or the parameters of another tool, match the tables of a rule.

A table is one `[[rule.file]]` or `[[rule.call]]` section of a rules file. `budget` limits the work for one call.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING

from claudebench.agents.guard.conditions.budget import LINK_STEPS, DecisionBudget, finds, matches_any, matches_glob
from claudebench.agents.guard.facts.hosts import hosts_in, own_server
from claudebench.agents.guard.paths.call_paths import PATH_CHARS_MAX, PathClassifier
from claudebench.agents.guard.paths.globs import globs_of

if TYPE_CHECKING:
    from claudebench.agents.guard.conditions.rule_tables import CallMatch, FileMatch
    from claudebench.agents.guard.model import ToolCall
    from claudebench.agents.guard.paths.path_classes import PathClass


_TEXT_FIELDS = frozenset({"pattern", "query", "prompt", "description", "regex"})  # the pattern of a glob is a path
_FILTER_FIELDS = ("glob", "type", "include", "include_pattern")


def matches_file(match: FileMatch, path: str, content: str, paths: PathClassifier, budget: DecisionBudget) -> bool:
    """Whether a file meets all conditions of a table."""
    budget.spend(1)
    if match.paths and paths.classify(path).isdisjoint(match.paths):
        return False
    if match.like and not matches_glob(globs_of(match.like), paths.absolute(path), budget):
        return False
    if match.unlike and matches_glob(globs_of(match.unlike), paths.absolute(path), budget):
        return False
    return not match.text or finds(match.text, content, budget)


class ToolCallContext:
    """The strings, paths and hosts in the parameters of a call, and the budget of its check."""

    def __init__(self, call: ToolCall, paths: PathClassifier) -> None:
        self.paths = paths  # classifies the call's paths
        self.budget = DecisionBudget()
        self.texts = call.texts
        self._call = call
        self._hosts: list[str] | None = None

    def classify(self, text: str) -> frozenset[PathClass]:
        """Return a parameter's path classes, such as `credentials`. It can be a path, a `file:` URL or any text.

        Text that looks like prose has no class. A bare name is classified without reading the disk.
        """
        path = text.removeprefix("file://")
        if len(path) > PATH_CHARS_MAX or "\n" in path or (path[:1] not in ("/", "~") and " " in path):
            return frozenset()
        if "/" not in path:
            self.budget.spend(4)
            return self.paths.classify_name(path)
        self.budget.spend(LINK_STEPS)
        return self.paths.classify(path)

    @cached_property
    def path_texts(self) -> list[str]:
        """The strings that may be a path: all but search patterns and prose."""
        params = self._call.params
        if not isinstance(params, dict) or "glob" in self._call.tool.lower():
            return self.texts
        path_params = {name: value for name, value in params.items() if name not in _TEXT_FIELDS}
        return self._call.with_params(path_params).texts

    def walks_secrets(self) -> bool:
        """Whether a search tool would print lines from the files that hold the ClaudeBench server's tokens and keys.

        By default, `Grep` prints only file names. Any other tool with a `pattern` is assumed to print lines.
        """
        params = self._call.params if isinstance(self._call.params, dict) else {}
        default_mode = "content" if self._call.tool != "Grep" and "pattern" in params else ""
        if params.get("output_mode", default_mode) != "content":
            return False
        # A filter that begins with `!` excludes files.
        included = [
            str(value) for key, value in params.items() if key in _FILTER_FIELDS and value and str(value)[0] != "!"
        ]
        return self.paths.reaches_secrets(str(params.get("path") or "."), directory="", only=included, skipped=[])

    @property
    def hosts(self) -> list[str]:
        """The hosts of all URLs in the parameters."""
        if self._hosts is None:
            self._hosts = list(hosts_in(self.texts))
        self.budget.spend(len(self._hosts))
        return self._hosts


def matches_call(match: CallMatch, context: ToolCallContext) -> bool:
    """Whether the parameters of a tool meet all conditions of a table."""
    context.budget.spend(1)
    return (
        (not match.hosts or matches_any(globs_of(match.hosts), context.hosts, context.budget))
        and (not match.server or own_server(context.paths.own_directories).has_url_in(context.texts))
        and (not match.walks_secrets or context.walks_secrets())
        and (not match.text or any(finds(match.text, text, context.budget) for text in context.texts))
        and (not match.paths or any(not context.classify(text).isdisjoint(match.paths) for text in context.path_texts))
    )
