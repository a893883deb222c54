"""A rule as data.

A rule has `[[rule.command]]` tables (for command lines), `[[rule.file]]` tables (for tools that write files) or
`[[rule.call]]` tables (for the parameters of any other tool). It matches if one of its tables matches. A rule with
`tools` and no table matches every call of these tools.

A table matches if all its keys match. A key with a list matches if one entry matches, except `flags`: every entry must
match, and an entry lists its alternatives separated by spaces ("-r -R --recursive").
"""

from __future__ import annotations

from typing import Literal

import msgspec

from claudebench.agents.guard.conditions.rule_tables import CallMatch, CommandMatch, FileMatch
from claudebench.agents.guard.model import FailMode, Severity
from claudebench.agents.guard.paths.globs import Globs, globs_of

RuleAction = Literal["deny", "ask", "rewrite", "warn"]
SharedScope = Literal["checkout", "repository"]
Words = tuple[str, ...]


class Rule(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A rule, as a rules file defines it."""

    id: str  # unique among all files in force: letters, digits, ".", "_" and "-"
    severity: Severity  # of several equally strict rules, the most severe one is reported
    action: RuleAction  # deny, ask, rewrite (removes the wrappers that `wrapped` names) or warn
    reason: str  # shown to the agent: the problem, and what to do instead
    tools: Words = ()  # only these tools, globs allowed; empty: every tool of its kind
    except_tools: Words = ()  # not these tools, globs allowed
    command: tuple[CommandMatch, ...] = ()  # one of these matches a simple command of the line
    file: tuple[FileMatch, ...] = ()  # one of these matches a file that would be written
    call: tuple[CallMatch, ...] = ()  # one of these matches the parameters of the tool
    shared: SharedScope | None = None  # applies only while another agent works in the same checkout or repository
    fail_mode: FailMode | None = None  # the decision if the call is allowed but cannot be recorded

    def covers(self, tool: str) -> bool:
        """Whether the rule applies to a tool. Names are compared without case."""
        name = tool.lower()
        is_named = not self.tools or _lower_globs(self.tools).match(name)
        return is_named and not (self.except_tools and _lower_globs(self.except_tools).match(name))

    @property
    def matches_every_call(self) -> bool:
        """Whether the rule has no tables, so that its tools alone decide."""
        return not (self.command or self.file or self.call)

    @property
    def names_wrappers(self) -> bool:
        """Whether every `[[rule.command]]` sets `wrapped`: the programs, such as `sudo`, that a `rewrite` removes."""
        return bool(self.command) and all(match.wrapped for match in self.command)


def _lower_globs(tools: Words) -> Globs:
    return globs_of(tuple(map(str.lower, tools)))
