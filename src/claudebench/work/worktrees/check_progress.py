"""What the check worktree is doing at the moment, for a user who waits for it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench.work.model import CHECK_BYTES_MAX
from claudebench.work.programs.program import last_line
from claudebench.work.worktrees.plain_output import to_plain_text

if TYPE_CHECKING:
    from collections.abc import Callable


class CheckProgress:
    """The running step, `setup` or `check`, and the end of its output. A display reads it from another thread."""

    def __init__(self) -> None:
        self._step = ""
        self._tail = b""

    def begin(self, step: str, on_output: Callable[[bytes], None]) -> Callable[[bytes], None]:
        """Start a step. Return the receiver of its output, which passes it on to `on_output`."""
        self._step = step
        self._tail = b""

        def add(output: bytes) -> None:
            self._tail = (self._tail + output)[-CHECK_BYTES_MAX:]
            on_output(output)

        return add

    def describe(self, mask: Callable[[str], str]) -> str:
        """Return the step and its latest complete line, such as `setup: Resolving dependencies`."""
        tail = self._tail
        if len(tail) == CHECK_BYTES_MAX:  # a part of a secret would not be masked
            _, _, tail = tail.partition(b"\n")
        complete_lines, _, _ = tail.rpartition(b"\n")
        line = last_line(mask(to_plain_text(complete_lines).decode(errors="replace")))
        return f"{self._step}: {line}" if line else self._step
