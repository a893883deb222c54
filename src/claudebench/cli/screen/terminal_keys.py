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
SPECIAL_CHARACTERS = 6  # index in the settings of a terminal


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
    """Return a function that waits for keys or a new size of the terminal, and returns the keys.

    It returns nothing for keys without a character, such as the arrows, and `q` when the terminal was closed.
    """
    terminal = sys.stdin.fileno()
    saved = termios.tcgetattr(terminal)
    resized, wakes = os.pipe()
    os.set_blocking(wakes, False)
    with ExitStack() as stack:
        for fd in (resized, wakes):
            stack.callback(os.close, fd)
        stack.callback(signal.set_wakeup_fd, signal.set_wakeup_fd(wakes, warn_on_full_buffer=False))
        stack.callback(signal.signal, signal.SIGWINCH, signal.signal(signal.SIGWINCH, lambda *_: None))
        stack.callback(termios.tcsetattr, terminal, termios.TCSADRAIN, saved)
        tty.setcbreak(terminal)
        settings = termios.tcgetattr(terminal)
        # Ctrl-Z would leave the shell on this screen.
        settings[SPECIAL_CHARACTERS][termios.VSUSP] = bytes([os.fpathconf(terminal, "PC_VDISABLE")])
        termios.tcsetattr(terminal, termios.TCSADRAIN, settings)

        def wait(timeout_s: float) -> str:
            ready, _, _ = select.select([terminal, resized], [], [], timeout_s)
            if resized in ready:
                os.read(resized, 1024)
            if terminal not in ready:
                return ""
            keys = os.read(terminal, 1024).decode(errors="replace")
            if not keys:
                return QUIT
            return "" if keys.startswith(ESCAPE) and keys != ESCAPE else keys

        yield wait
