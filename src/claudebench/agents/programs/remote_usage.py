"""Adds the new counts of a session's transcripts to its hook events, for a server that cannot read them."""

import json
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from time import monotonic
from typing import Any
from zlib import crc32

from claudebench.agents.transcripts import MISSING, Transcript, find_reader

READ_WITHIN_S = 0.1
ENOUGH_REQUESTS = 300
VALUES_MAX = 10_000  # the server accepts no more values in an event
FILES = 256  # sessions share the files, so that the cache is bounded
POSITIONS_MAX = 200  # in a file
FILE_BYTES_MAX = 1024 * 1024


def send(
    agent: str, url: str, event: bytes, post: Callable[[bytes], tuple[int, bytes]], bytes_max: int
) -> tuple[int, bytes]:
    """Return the status and the reply of `post`. Counts are sent again until the server confirms that it has them."""
    try:
        fields, cache = json.loads(event), Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
        file = cache / "claudebench" / "usage" / str(crc32(fields["session_id"].encode()) % FILES)
        usage, positions = _read(agent, url, fields, file)
    except Exception:  # noqa: BLE001 - counting must not deny a call
        return post(event)
    body = event.rstrip()[:-1] + b',"claudebench_confirm":true,"claudebench_usage":%s}' % json.dumps(usage).encode()
    status, reply = post(body if usage and len(body) <= bytes_max and body.count(b",") < VALUES_MAX else event)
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


def _read(agent: str, url: str, event: dict[str, Any], file: Path) -> tuple[dict[str, Any], dict[str, Any]]:
    usage = dict[str, Any]()
    positions = {}
    until_s = monotonic() + READ_WITHIN_S
    with suppress(OSError, ValueError, TypeError), os.fdopen(os.open(file, os.O_NONBLOCK), "rb") as saved:
        positions = dict(json.loads(saved.read(FILE_BYTES_MAX))[-POSITIONS_MAX:])
    if not (reader := find_reader(agent)):
        return usage, positions
    for path in reader.find_transcripts(event):
        transcript = Transcript(path, reader)
        transcript.offset, transcript.checksum, transcript.state = positions.pop(f"{url} {path}", (0, 0, {}))
        while len(requests := usage.get("requests", [])) < ENOUGH_REQUESTS:
            if (report := transcript.read()) and report.get("unknown") != MISSING:  # usual before the first reply
                usage |= report | {"requests": requests + report.get("requests", [])}
            if not transcript.has_more or monotonic() > until_s:
                break
        positions[f"{url} {path}"] = transcript.offset, transcript.checksum, transcript.state
    return usage, positions
