"""Reads single keys from the terminal, without Enter."""

from __future__ import annotations

import os
import select
import signal
import sys
import termios
import tty
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

QUIT = "q"
ENTER = "\r\n"
ESCAPE = "\x1b"
ERASE = "\x7f\b"
TEXT_MAX = 1000
SPECIAL_CHARACTERS = 6  # index of the control characters in the list that `termios.tcgetattr` returns


class TextInput:
    """A line of text that the user types while the terminal sends single keys. `send` receives it after Enter."""

    def __init__(self, label: str, send: Callable[[str], None]) -> None:
        self.text = ""
        self.label = label
        self._send = send

    def press(self, keys: str) -> bool:
        """Add the pressed keys, and return whether the user is still typing. Esc cancels the input."""
        for key in keys:
            if key in ENTER:
                self._send(self.text)
                return False
            if key == ESCAPE:
                return False
            if key in ERASE:
                self.text = self.text[:-1]
            elif key.isprintable():
                self.text = f"{self.text}{key}"[:TEXT_MAX]
        return True


@contextmanager
def read_keys() -> Iterator[Callable[[float], str]]:
    """Put the terminal into single-key mode, and yield a function that waits for keys and returns them.

    The function returns '' after its timeout, on a resize, and for keys without a character, such as the arrows.
    It returns `q` when the terminal was closed.
    """
    terminal = sys.stdin.fileno()
    saved = termios.tcgetattr(terminal)
    # Python writes to this pipe when a signal arrives, so a resize (SIGWINCH) ends the `select` below.
    wakeup_reader, wakeup_writer = os.pipe()
    os.set_blocking(wakeup_writer, False)
    with ExitStack() as stack:
        for fd in (wakeup_reader, wakeup_writer):
            stack.callback(os.close, fd)
        previous_wakeup_fd = signal.set_wakeup_fd(wakeup_writer, warn_on_full_buffer=False)
        stack.callback(signal.set_wakeup_fd, previous_wakeup_fd)
        previous_handler = signal.signal(signal.SIGWINCH, lambda *_: None)
        stack.callback(signal.signal, signal.SIGWINCH, previous_handler)
        stack.callback(termios.tcsetattr, terminal, termios.TCSADRAIN, saved)
        tty.setcbreak(terminal)
        settings = termios.tcgetattr(terminal)
        # Disable Ctrl-Z, which would return to the shell without restoring the screen.
        settings[SPECIAL_CHARACTERS][termios.VSUSP] = bytes([os.fpathconf(terminal, "PC_VDISABLE")])
        termios.tcsetattr(terminal, termios.TCSADRAIN, settings)

        def wait(timeout_s: float) -> str:
            """Wait for keys and return them. A timeout, wake-up or escape sequence gives '', end of input `QUIT`."""
            ready, _, _ = select.select([terminal, wakeup_reader], [], [], timeout_s)
            if wakeup_reader in ready:
                os.read(wakeup_reader, 1024)
            if terminal not in ready:
                return ""
            keys = os.read(terminal, 1024).decode(errors="replace")
            if not keys:
                return QUIT
            is_escape_sequence = keys.startswith(ESCAPE) and keys != ESCAPE
            return "" if is_escape_sequence else keys

        yield wait
