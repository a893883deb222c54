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
    if sys.argv[1:2] and (program := AGENT_PROGRAMS.get(sys.argv[1])) and not {"-h", "--help"} & {*sys.argv}:
        sys.exit(import_module(program).main(sys.argv[2:]))
    handles_interrupt = (
        signal.getsignal(signal.SIGINT) is signal.default_int_handler
    )  # false if a shell ignores it for a job
    if handles_interrupt:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
    gc.disable()  # collecting garbage during the imports takes a tenth of their time and finds almost none
    from claudebench.cli import main

    gc.enable()
    if handles_interrupt:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    main.run()
