"""The two lines that `claudebench work` shows while the user waits for the setup and the check.

trying the commands in a fresh checkout of main · 0:01:12
  setup: Resolving dependencies
"""

from __future__ import annotations

import sys
from contextlib import nullcontext
from datetime import timedelta
from time import monotonic
from typing import TYPE_CHECKING

from claudebench.cli.screen.worker_screen import excerpt

if TYPE_CHECKING:
    from collections.abc import Callable
    from contextlib import AbstractContextManager


def show_check_timer(description: str, read_step: Callable[[], str]) -> AbstractContextManager[object]:
    """Show the lines during the block, if stderr is a terminal. Another thread calls `read_step`."""
    if not sys.stderr.isatty():
        return nullcontext()
    from rich.console import Console
    from rich.live import Live
    from rich.text import Text

    console = Console(stderr=True)
    began_s = monotonic()

    def draw() -> Text:
        timer = f" · {timedelta(seconds=int(monotonic() - began_s))}"
        heading = Text(excerpt(description))
        heading.truncate(max(console.width - len(timer), 1), overflow="ellipsis")
        return Text(f"{heading.plain}{timer}\n  {excerpt(read_step())}", no_wrap=True, overflow="ellipsis")

    return Live(console=console, get_renderable=draw, transient=True)
