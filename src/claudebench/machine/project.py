"""How the changes to a repository are checked, and where they go."""

from __future__ import annotations

import msgspec


class Project(msgspec.Struct, frozen=True, kw_only=True):
    """The choices of the user for one repository.

    Args:
        target: the branch for which the work is meant, such as `main`.
        setup: the shell command that prepares a new worktree, or ''.
        check: the shell command that a change must pass, or ''.
        remote: the Git remote on which workers of several machines share the landing branch, or ''.
        timeout_s: the time limit of the set-up, and that of the check.
    """

    target: str
    setup: str = ""
    check: str = ""
    remote: str = ""
    timeout_s: float = 1800
