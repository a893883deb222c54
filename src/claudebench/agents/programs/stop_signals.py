"""Lets the MCP program end as soon as its agent stops it. The agent's own exit waits for that."""

from __future__ import annotations

import os
from _signal import SIG_DFL, SIG_IGN, SIGINT, SIGTERM, signal  # type: ignore[import-not-found] # `signal` takes 5 ms


def handle_stop_signals(agent: str) -> None:
    """End on the agent's signal, but not on Ctrl-C, which a terminal sends to the agent's whole process group."""
    if agent == "claude-code" and _join_group(os.getpid()):
        # Claude Code sends SIGINT, and SIGTERM only 100 ms later. Ctrl-C does not reach the new group.
        signal(SIGINT, SIG_DFL)
    else:
        signal(SIGINT, SIG_IGN)  # Codex would not start this program again
    if agent == "codex":
        signal(SIGTERM, _leave_group_and_exit)


def _leave_group_and_exit(*_: object) -> None:
    # Codex waits up to 2 s for our process group to become empty, and collects our exit status only afterwards.
    # Until then, an ended process still belongs to the group.
    try:
        _join_group(os.getpgid(os.getppid()))
    finally:
        os._exit(0)


def _join_group(group: int) -> bool:
    try:
        os.setpgid(0, group)
    except OSError:  # the leader of a session cannot change its group
        return False
    return True
