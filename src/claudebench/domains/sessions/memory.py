"""What a session did, as a text for a model that has lost its context, or that takes over a task."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from claudebench.domains.sessions.task_store import Handover, SessionWork

PACKET_CHARACTERS = 6_000
LABELS = {"file": "touched ", "denied": "was not allowed: "}


class MemoryEntry(msgspec.Struct):
    """An entry of `memory:{i}`, or a comment on a task. `by` is the author of a comment or of a note to the session."""

    text: str
    at: int = 0
    kind: str = "note"
    by: str = ""

    def __str__(self) -> str:
        if self.kind == "received" and self.by:
            return f"{self.by} wrote to you: {self.text}"
        return f"{LABELS.get(self.kind, '')}{self.text}"


_decode = msgspec.json.Decoder(MemoryEntry).decode


def earlier_work(handover: Handover) -> str:
    """Return the comments on a task, and what its former session touched while it had the task."""
    notes = (f"{note.by}: {note}" for note in map(_decode, handover.notes))
    entries = (each for each in map(_decode, handover.memory) if handover.began_ms <= each.at <= handover.ended_ms)
    facts = [f"{handover.former} {each}" for each in entries if each.kind in LABELS]
    if handover.former_directory and facts:
        facts.insert(
            0, f"{handover.former} worked in {handover.former_directory}; look there for changes without a commit"
        )
    return join_lines((*notes, *facts))


def describe_work(instance: str, work: SessionWork) -> str:
    """Return what a continued session reads: its tasks, what it did, and the comments of others on its tasks."""
    notes = (note for _, notes in work.tasks for note in map(_decode, notes) if note.by != instance)
    return join_lines(
        (
            *describe_tasks(instance, work),
            "What you did before, newest first:",
            *(f"- {_decode(each)}" for each in work.memory),
            *(f"- {note.by} commented: {note}" for note in notes),
        )
    )


def describe_tasks(instance: str, work: SessionWork) -> Iterator[str]:
    """Yield a sentence for each task of a session, or for the free tasks if it has none."""
    for task, _ in work.tasks:
        if task.assigned_to == instance:
            yield f"You work on the shared task {task.id}: {task.text}. When it is done, call finish_task."
        elif task.assigned_to:
            yield f"Your former task {task.id} ({task.text}) belongs to {task.assigned_to} now."
        else:
            yield f"You worked on the shared task {task.id}: {task.text}. To go on, call next_task with this id."
    if work.free and not work.tasks:
        yield f"The shared list of this repository has free tasks ({work.free}). If the user wants one, call next_task."


def join_lines(lines: Iterable[str]) -> str:
    """Join lines as long as they fit into PACKET_CHARACTERS.

    Texts of other agents are in them. Their own lines are indented, so that none passes for one of the server.
    """
    packet = ""
    for line in ("\n    ".join(each.splitlines()) for each in lines):
        if len(packet) + len(line) >= PACKET_CHARACTERS:
            break
        packet += f"{line}\n"
    return packet.rstrip("\n")
