"""Log lines of the server on a terminal, and its port."""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

import pytest

from claudebench.base.settings import Settings
from claudebench.errors import SettingsError
from claudebench.server.run import _listen, _render_line

if TYPE_CHECKING:
    from pathlib import Path


def test_a_log_line_for_a_terminal() -> None:
    """A line has `key=value` pairs in a fixed order, followed by the traceback on separate lines."""
    event = {"n": 3, "event": "two words", "level": "error", "timestamp": "T", "exception": "Traceback\n  here"}

    assert _render_line(None, "error", event) == 'timestamp=T level=error event="two words" n=3\nTraceback\n  here'


def test_a_port_is_used_by_one_server(tmp_path: Path) -> None:
    """While a server starts, no other process can take its port."""
    with closing(_listen(Settings(port=0, data_dir=tmp_path))) as listener:
        settings = Settings(port=listener.getsockname()[1], data_dir=tmp_path)
        with pytest.raises(SettingsError, match="claudebench up --detach --port"):
            _listen(settings)
