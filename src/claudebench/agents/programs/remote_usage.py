"""Adds the new counts of a session's transcripts to its hook events, for a server that cannot read them."""

import json
import os
import signal
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from time import monotonic, sleep
from typing import Any
from zlib import crc32

from claudebench.agents.protocol.transcripts import MISSING, Transcript, find_reader

READ_WITHIN_S = 0.1
ENOUGH_REQUESTS = 300
VALUES_MAX = 10_000  # the server accepts no more values in an event
FILES = 256  # sessions share the files, so that the cache is bounded
POSITIONS_MAX = 200  # in a file
FILE_BYTES_MAX = 1024 * 1024
SANDBOXED_AGENT = Path("/proc/2")  # the first child of `work/programs/sandbox/entry.py`
EXIT_POLL_S = 0.05


def send(
    agent: str, url: str, event: bytes, post: Callable[[bytes], tuple[int, bytes]], bytes_max: int
) -> tuple[int, bytes]:
    """Add the session's new usage to an event, send it with `post`, and return the status and the reply.

    The read positions are saved only after the server confirms the usage. Until then, each event repeats it.
    """
    if not find_reader(agent):  # its plugin has added the counts
        return post(event)
    try:
        fields = json.loads(event)
        file = _positions_file(fields)
        usage, positions = _read_new_usage(agent, url, fields, file)
    except Exception:  # noqa: BLE001 - counting must not deny a call
        return post(event)
    # Insert two fields before the closing brace, without encoding the event again.
    body = event.rstrip()[:-1] + b',"claudebench_confirm":true,"claudebench_usage":%s}' % json.dumps(usage).encode()
    # An empty report shows the server that this machine reads the transcripts.
    can_attach_usage = len(body) <= bytes_max and body.count(b",") < VALUES_MAX
    status, reply = post(body if can_attach_usage else event)
    with suppress(OSError, ValueError, TypeError, AttributeError):  # the caller checks the reply
        answer = json.loads(reply)
        is_stored = answer.pop("claudebench_confirm", not usage)
        reply = json.dumps(answer).encode()
        if is_stored and positions:
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            partial = file.with_suffix(f".{os.urandom(8).hex()}")
            partial.write_text(json.dumps([*positions.items()]))
            partial.replace(file)
    return status, reply


def repeat_after_exit(agent: str, url: str, event: dict[str, Any], send_again: Callable[[], object]) -> None:
    """Leave a process that sends an event again if the transcript has new counts once the sandboxed agent has exited.

    An agent can write its last requests after its last hook. The sandbox waits for this process before it ends.
    """
    signal.signal(signal.SIGTERM, signal.SIG_IGN)  # the sandbox sends it when the agent exits
    if os.fork():
        return
    try:
        os.setsid()
        os.closerange(0, 3)  # the agent waits until its hook's output is closed
        while SANDBOXED_AGENT.exists():  # some builds of Python have no `pidfd_open`
            sleep(EXIT_POLL_S)
        usage, _ = _read_new_usage(agent, url, event, _positions_file(event))
        if usage:
            send_again()
    finally:
        os._exit(0)


def _positions_file(event: dict[str, Any]) -> Path:
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    return cache / "claudebench" / "usage" / str(crc32(event["session_id"].encode()) % FILES)


def _read_new_usage(agent: str, url: str, event: dict[str, Any], file: Path) -> tuple[dict[str, Any], dict[str, Any]]:
    """Read the session's transcripts from the positions saved in `file`. Return the new usage and the new positions."""
    usage: dict[str, Any] = {}
    positions = {}
    until_s = monotonic() + READ_WITHIN_S
    with suppress(OSError, ValueError, TypeError), os.fdopen(os.open(file, os.O_NONBLOCK), "rb") as saved:
        positions = dict(json.loads(saved.read(FILE_BYTES_MAX))[-POSITIONS_MAX:])
    reader = find_reader(agent)
    if not reader:
        return usage, positions
    requests: list[dict[str, Any]] = []
    for path in reader.find_transcripts(event):
        transcript = Transcript(path, reader)
        transcript.offset, transcript.checksum, transcript.state = positions.pop(f"{url} {path}", (0, 0, {}))
        while len(requests) < ENOUGH_REQUESTS:
            report = transcript.read()
            if report and report.get("unknown") != MISSING:  # a missing transcript is normal before the first reply
                requests += report.get("requests", [])
                usage |= report
                usage["requests"] = requests
            if not transcript.has_more or monotonic() > until_s:
                break
        positions[f"{url} {path}"] = transcript.offset, transcript.checksum, transcript.state
    return usage, positions
