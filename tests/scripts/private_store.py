"""A private store without persistence."""

from __future__ import annotations

import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path
from time import sleep
from typing import TYPE_CHECKING

from claudebench.core.store.engine import find_engine

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextmanager
def private_store(*extra_options: str) -> Iterator[str]:
    """Run a store for the duration of a `with` block and return the path of its socket."""
    with tempfile.TemporaryDirectory(prefix="cb-") as folder:
        socket = Path(folder) / "s"
        options = ("--port", "0", "--unixsocket", str(socket), "--save", "", "--dir", folder)
        with subprocess.Popen([find_engine().path, *options, *extra_options], stdout=subprocess.DEVNULL) as process:
            try:
                while not socket.exists():
                    assert process.poll() is None, "the store ended"
                    sleep(0.01)
                yield str(socket)
            finally:
                process.kill()
