"""The server's log, for code that commands such as `init` and `restore` run too."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from structlog.typing import EventDict, FilteringBoundLogger


def server_log() -> FilteringBoundLogger:
    """Return the server's log. Outside a server, its messages go to stderr, because stdout has a command's result."""
    import structlog  # noqa: PLC0415 - slow to import, and most commands log nothing

    log: FilteringBoundLogger
    if structlog.is_configured():
        log = structlog.get_logger("claudebench")
    else:
        log = structlog.wrap_logger(structlog.PrintLogger(sys.stderr), processors=[_render_message])
    return log


def _render_message(_logger: object, _method: str, event: EventDict) -> str:
    return str(event["event"])
