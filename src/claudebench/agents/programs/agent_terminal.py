"""Finds out whether Gemini CLI or Copilot CLI can ask its user.

Their events do not show it. Without a terminal, a question blocks Gemini forever, so the answer is no when in doubt.
"""

from __future__ import annotations

import os

SHELLS = frozenset({"sh", "bash", "dash", "zsh", "busybox"})


def can_ask(ancestors: list[str]) -> bool:
    """Return whether the agent that started this hook has a terminal, and no argument or variable that ignores it.

    Args:
        ancestors: the ids of the parent processes, nearest first. Between the hook and the agent are only shells.
    """
    if os.environ.get("CI") == "true" or os.environ.get("GITHUB_ACTIONS") == "true":
        return False
    try:
        agent = next(f"/proc/{pid}" for pid in ancestors if _readlink(f"/proc/{pid}/exe").split("/")[-1] not in SHELLS)
        with open(f"{agent}/cmdline", "rb") as file:  # noqa: PTH123 - pathlib is slow to import
            words = file.read().split(b"\0")
        terminals = [_readlink(f"{agent}/fd/{number}").startswith(("/dev/pts/", "/dev/tty")) for number in (0, 1)]
    except (OSError, StopIteration):  # there is no /proc on macOS
        return False
    if not all(terminals):  # standard input and standard output
        return False
    has_prompt_option = any(word.startswith(b"-p") or word.partition(b"=")[0] == b"--prompt" for word in words)
    return not has_prompt_option


def _readlink(link: str) -> str:
    return os.readlink(link)  # noqa: PTH115 - see above
