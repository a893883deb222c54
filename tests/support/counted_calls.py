"""The tool calls whose cost is counted: a shell command, an edit and a read of Claude Code in a checkout."""

from __future__ import annotations

import json
from collections import Counter
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any, NamedTuple

from tests.support.call_counts import CallCounter

from claudebench.agents.undo.model import CallStart

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.undo_requests import LocalSnapshots

PRICES = {"CLAUDEBENCH_PRICES": "counted=1/1"}


class CountedCall(NamedTuple):
    """A tool call that uses the file `path`. No two calls have the same `number`."""

    tool: str
    number: int
    checkout: Path

    @property
    def path(self) -> Path:
        """A committed file with uncommitted lines."""
        return self.checkout / "src/app.py"

    @property
    def transcript(self) -> Path:
        """The session's transcript."""
        return self.checkout.parent / "transcript.jsonl"

    @property
    def hook_fields(self) -> dict[str, Any]:
        """The fields of the hook events before and after the call."""
        inputs = {
            "Bash": {"command": f"python generate.py --seed {self.number} >> src/app.py", "description": "Generate"},
            "Edit": {"file_path": str(self.path), "old_string": "more", "new_string": f"more {self.number}"},
            "Read": {"file_path": str(self.path), "offset": self.number},
        }
        return {
            "cwd": str(self.checkout),
            "transcript_path": str(self.transcript),
            "tool_name": self.tool,
            "tool_input": inputs[self.tool],
            "tool_use_id": f"{self.tool}-{self.number}",
        }

    def write_model_reply(self) -> None:
        """Add the model's reply that requests this call to the transcript."""
        usage = {"input_tokens": 900, "output_tokens": 40}
        message = {"id": f"{self.tool}-{self.number}", "model": "counted", "usage": usage}
        line = {"type": "assistant", "timestamp": datetime.now(UTC).isoformat(), "message": message}
        with self.transcript.open("a") as file:
            file.write(json.dumps(line) + "\n")

    def run(self) -> None:
        """Make the call's change."""
        if self.tool != "Read":
            with self.path.open("a") as file:
                file.write(f"{self.tool} {self.number}\n")

    def count_snapshots(self, snapshots: LocalSnapshots) -> dict[str, Counter[str]]:
        """Run the call between the snapshot process's two requests, and return their counts by kind."""
        directories = (str(self.checkout),) if self.tool == "Bash" else ()
        start = CallStart(workspace="w", agent="ada", summary="", files=(str(self.path),), directories=directories)
        statements: list[str] = []
        snapshots.journal.run("SELECT 1").connection.set_trace_callback(statements.append)
        counter = CallCounter()
        counter.start()
        try:
            assert not snapshots.run(snapshots.requests.begin("token", start, float("inf"))).problem
            self.run()
            assert snapshots.run(snapshots.requests.end("token"))
        finally:
            calls = counter.stop()
        verbs = Counter(statement.split()[0] for statement in statements)
        return {
            "calls in undo": calls,
            "SQL statements in undo": verbs,
            "SQL transactions in undo": Counter(COMMIT=verbs["COMMIT"]),
        }
