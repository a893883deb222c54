"""Waits after a turn of Claude Code until the server has a reason to wake it.

Claude Code runs this program in the background, with the event Stop on standard input and the options of
`hook_command.py`. If the server returns a reason, the program prints it and exits with `WAKE`. The hook's command line
converts only `WAKE` into exit code 2, which starts a turn. The program does not use 2 itself, because Python and shells
also exit with 2 after an error. The program ends as soon as the server reports that no reason can come.
"""

from __future__ import annotations

import os
import sys
from time import sleep

if __name__ == "__main__":  # -I and -S leave only the standard library
    sys.path.append(__file__.rpartition("/claudebench/")[0])

from claudebench.agents.programs.light_http import DEFAULT_URL, post, session_headers
from claudebench.agents.programs.light_json import decode, encode

WAKE = 75
EVENT = "Idle"
FIRST_WAIT_S = 5  # the timeout of the hook that reports the same Stop, which can arrive later
WAIT_S = 3600
TIMEOUT_S = 10.0
PAUSE_S = 2.0


def main(arguments: list[str]) -> int:
    """Long-poll the server while Claude Code is alive. Return `WAKE` to start a turn, or 0 if the wait is over."""
    options = dict(zip(arguments[::2], arguments[1::2], strict=False))
    url = f"{options.get('--url', DEFAULT_URL).rstrip('/')}/hooks/{options['--agent']}"
    stop = decode(sys.stdin.buffer.read())
    parent = os.getppid()
    event = {name: stop.get(name) for name in ("session_id", "prompt_id", "cwd")} | {"hook_event_name": EVENT}
    is_waiting = False  # whether the server has confirmed that the session waits for something
    while os.getppid() == parent and _is_running(int(os.environ.get("CLAUDE_PID", parent))):
        wait_s = WAIT_S if is_waiting else FIRST_WAIT_S
        headers = session_headers(options["--agent"]) | {"claudebench-wait": str(wait_s)}
        body = encode(event | {"is_waiting": is_waiting})
        try:
            _, response = post(url, body, headers, TIMEOUT_S + wait_s, options.get("--token-file", ""))
            reply = decode(response)
            state = reply["state"]
            reason = reply["reason"]
        except (OSError, ValueError, KeyError, TypeError):
            # Retry only if the server has confirmed the wait. Otherwise each turn of an outage would leave a process.
            state = "waiting" if is_waiting else "over"
            reason = ""
        if state != "waiting":
            sys.stderr.buffer.write(reason.encode())
            return WAKE if state == "woken" else 0
        sleep(PAUSE_S if is_waiting else 0)
        is_waiting = True
    return 0


def _is_running(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except OSError:
        return False
    return True


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
