"""What the server and the process of the snapshots exchange, and the replies of the commands `undo.*`."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from claudebench.timeouts import DEFAULT_TIMEOUTS

WAIT_S = DEFAULT_TIMEOUTS.snapshot_s
"""How long a tool call waits at most for its snapshot."""
DAMAGED = "damaged"
"""An empty file in the folder, which shows that the database could not be read and was deleted."""
# Shares of the size limit. History gives way first, and a change of a saved file is the last to find room.
HISTORY_SHARE = 0.6
FIRST_SCAN_SHARE = 0.8
NEW_FILE_SHARE = 0.9
CHANGE_SHARE = 0.95
GROWTH_SHARE = 0.1  # that is added between two expiries; also what the versions of one file may take if room is short
KEPT_S = 3_600  # the size limit removes no call that is younger


class UndoLimits(msgspec.Struct, frozen=True):
    days: int
    bytes: int


class CallStart(msgspec.Struct, frozen=True, kw_only=True):
    """A tool call that is about to run. All paths are absolute. Only `directories` can have symbolic links."""

    workspace: str
    agent: str  # its instance
    summary: str  # with secrets masked
    files: tuple[str, ...] = ()  # that it names. Without `directories`, it changes no others.
    directories: tuple[str, ...] = ()  # in which its commands run
    discarded: tuple[tuple[str, str], ...] = ()  # as in `SharedEffects` of the guard
    runs_git: bool = False


class CallSnapshot(msgspec.Struct, frozen=True):
    """The result of saving before a call. `problem` is why some of what it names was not saved, or ''."""

    problem: str = ""
    is_in_checkout: bool = True


class EndedCall(msgspec.Struct, frozen=True):
    """A call that has changed something. `loss` describes the uncommitted work that it has destroyed, or is ''."""

    id: str
    files: int
    loss: str


class SavedCall(msgspec.Struct, rename="camel", kw_only=True):
    """A call that has changed a checkout, and the numbers of its files."""

    id: str
    workspace: str
    instance_id: Annotated[str, Meta(description="The agent; '' for an undo, and for changes outside of any call")]
    task: Annotated[str, Meta(description="Id of the task of the agent, or ''")]
    checkout: str
    summary: Annotated[str, Meta(description="The command line, or the tool and its paths")]
    age_ms: int
    created: int
    changed: int
    deleted: int
    undone: Annotated[int, Meta(description="How many of these files an undo has taken back")]
    paths: Annotated[list[str], Meta(description="The first 20 of these files, relative to the checkout")]
    history: Annotated[str, Meta(description="The branches, tags and stashes that it has removed, or ''")]
    not_saved: Annotated[str, Meta(description="Why the snapshot before the call is incomplete, or ''")]


class SavedCalls(msgspec.Struct):
    """The newest call is the first."""

    calls: list[SavedCall]


Action = Literal["restore", "remove", "merge", "history", "skip", "lost"]


class UndoStep(msgspec.Struct):
    """What an undo does with a file, a directory (its path ends with `/`), or a reference of git.

    `skip` leaves a file as it is, and `lost` is a file whose former content was not saved. `detail` has the reason.
    """

    action: Action
    path: Annotated[str, Meta(description="Relative to the checkout, or absolute outside of it")]
    files: int
    detail: str


class UndoPlan(msgspec.Struct, rename="camel", kw_only=True):
    """The steps of an undo: at most 5,000, those that need attention first."""

    calls: Annotated[list[str], Meta(description="The calls that it takes back, newest first")]
    agents: Annotated[list[str], Meta(description="The agents whose changes it takes back or keeps in a merge")]
    workspace: str
    checkout: str
    steps: list[UndoStep]
    files: Annotated[int, Meta(description="Number of files, directories and references that it changes")]
    fingerprint: Annotated[str, Meta(description="Changes whenever the undo would do something else")]
    undo_id: Annotated[str, Meta(description="The id under which this undo can be undone; '' if nothing was changed")]


class UndoSelection(msgspec.Struct, frozen=True):
    """What to take back. `leased` has the holder of each leased file, by its absolute path."""

    workspace: str
    target: str
    only: tuple[str, ...] = ()
    leased: dict[str, str] = {}


class UndoDiff(msgspec.Struct, rename="camel"):
    """What the calls have changed, as a unified diff. It is cut off after 1 MB."""

    diff: str
    is_cut_off: bool


class ForgottenFiles(msgspec.Struct):
    """The number of files and of their saved versions that were erased."""

    files: int
    versions: int


class UndoStatus(msgspec.Struct, rename="camel", kw_only=True):
    """The state of the snapshots on the machine of the server. Each of `problems` also says what to do."""

    is_on: bool
    is_local: Annotated[bool, Meta(description="Whether the caller is the user of the server, on its machine")]
    folder: str
    bytes: int
    bytes_max: int
    days: int
    problems: list[str]
