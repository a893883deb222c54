"""The function that the program `claudebench` calls."""

from __future__ import annotations

import gc
import signal
import sys
from importlib import import_module

AGENT_PROGRAMS = {"hook": "claudebench.agents.programs.hook_command", "mcp": "claudebench.agents.programs.mcp_stdio"}
"""Programs that agents start, often for each event. They run without the rest of the command line."""


def run() -> None:
    """Run the command line. Ctrl-C while its modules are imported ends the process without a traceback."""
    program = AGENT_PROGRAMS.get(sys.argv[1]) if sys.argv[1:] else None
    wants_help = "-h" in sys.argv or "--help" in sys.argv
    if program and not wants_help:
        sys.exit(import_module(program).main(sys.argv[2:]))
    # A shell ignores SIGINT for a background job, and then it must stay ignored.
    handles_interrupt = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if handles_interrupt:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    gc.disable()  # collecting garbage during the imports takes a tenth of their time and finds almost none
    from claudebench.cli import main

    gc.enable()
    if handles_interrupt:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    main.run()
