"""The command line of the comparison."""

from __future__ import annotations

import argparse
import signal
import sys

from benchmarks.compare.commit import CommitNotRunnable
from benchmarks.compare.run import run

parser = argparse.ArgumentParser(
    prog="python -m benchmarks.compare",
    description="Compare the CPU time of the same requests in two commits. Exits with 1 if the later one is slower.",
)
parser.add_argument("before", help="the earlier commit")
parser.add_argument("after", nargs="?", help="the later commit (default: your files as they are)")
parser.add_argument("--quick", action="store_true", help="find only increases of 10 %% or more, in less time")
parser.add_argument("--json", action="store_true", help="print one JSON document")
options = parser.parse_args()

signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))  # so that the servers are stopped
try:
    sys.exit(run(options.before, options.after, quick=options.quick, json=options.json))
except CommitNotRunnable as error:
    parser.exit(2, f"{error}\n")
