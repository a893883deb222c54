"""The messages between the server and the snapshot process, and the replies of the `undo.*` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from msgspec import Meta

from claudebench.base.timeouts import DEFAULT_TIMEOUTS

if TYPE_CHECKING:
    from claudebench.agents.guard.model import SharedEffects

WAIT_S = DEFAULT_TIMEOUTS.snapshot_s
"""How long a tool call waits at most for its snapshot."""
# These stand in place of a request id in the messages that the snapshot process sends on its own.
UNDO_MARK = "undo "
"""Begins the summary of an undo, a row without an agent. It is a marker in stored journals, so do not reword it."""
GAPS_REPORT = -1
LOSS_REPORT = -2
DAMAGED = "damaged"
"""The name of a marker file in the snapshot folder. It shows that a corrupt database was deleted."""

# Thresholds, as shares of the size limit. As the database fills up, the least valuable data is given up first.
HISTORY_SHARE = 0.6  # above this, expiry drops old versions and calls
FIRST_SCAN_SHARE = 0.8  # above this, nothing is saved in the background
SOURCE_SHARE = 0.85  # above this, files that have not changed are no longer saved
NEW_FILE_SHARE = 0.9  # above this, new files are no longer saved
CHANGE_SHARE = 0.95  # above this, not even changes to saved files are saved
GROWTH_SHARE = 0.1  # this much growth triggers an expiry; also the allowance for one file's history when space is short
KEPT_S = 3_600  # calls younger than this are never removed to free space


class UndoLimits(msgspec.Struct, frozen=True):
    """The maximum age and total size of the snapshots."""

    days: int
    bytes: int


class CallStart(msgspec.Struct, frozen=True, kw_only=True):
    """A tool call that is about to run. All paths are absolute. `files` and `discarded` have no symbolic links."""

    workspace: str
    agent: str  # the instance id
    summary: str  # with secrets masked
    files: tuple[str, ...] = ()  # the files that it names. Without `directories`, it changes no others.
    directories: tuple[str, ...] = ()  # the working directories of its shell commands
    discarded: tuple[tuple[str, str], ...] = ()  # (glob, kind) of the files that it deletes or reverts: `list_discards`
    runs_git: bool = False
    written_globs: tuple[str, ...] = ()  # the paths that it is known to create, change or delete
    edited_globs: tuple[str, ...] = ()  # the same, but only for paths that exist already
    runs_formatter: bool = False
    goes_on: bool = False  # it leaves a command running in the background


def list_discards(effects: SharedEffects) -> tuple[tuple[str, str], ...]:
    """Return the globs that a call deletes or reverts. Only the kinds `all` and `ignored` reach ignored files."""
    destroyed_globs = {glob for glob, _ in effects.destroyed}
    stashed = [(glob, "tracked") for glob, _ in effects.discarded if glob not in destroyed_globs]
    return (*effects.destroyed, *stashed)


class CallSnapshot(msgspec.Struct, frozen=True):
    """The result of the snapshot before a call. `problem` is the reason why it is incomplete, or ''."""

    problem: str = ""
    is_in_checkout: bool = True
    deletes_unsaved_data: bool = False  # git ignores it, but it is neither build output nor the session's own
    is_switched_off: bool = False


Restorable = Literal["all", "part", "nothing"]


class CallLoss(msgspec.Struct, frozen=True):
    """What a call has destroyed, and how much of it an undo restores."""

    what: str
    restorable: Restorable
    is_certain: bool = True  # False if the user or another program may have destroyed it


class EndedCall(msgspec.Struct, frozen=True):
    """A call that has changed something. It has a `loss` if it has destroyed uncommitted work."""

    id: str
    files: int
    loss: CallLoss | None


class BackgroundLoss(msgspec.Struct, frozen=True):
    """The call that started a background command, and the later changes that have destroyed work."""

    start: CallStart
    changes: EndedCall


class SavedCall(msgspec.Struct, rename="camel", kw_only=True):
    """A call that has changed a checkout, with the number of files that it created, changed and deleted."""

    id: str
    workspace: str
    instance_id: Annotated[str, Meta(description="The agent; '' for an undo, and for changes outside of any call")]
    task: Annotated[str, Meta(description="Id of the agent's task, or ''")]
    checkout: str
    summary: Annotated[str, Meta(description="The command line, or the tool and its paths")]
    age_ms: int
    created: int
    changed: int
    deleted: int
    undone: Annotated[int, Meta(description="How many of these files an undo has reverted")]
    paths: Annotated[list[str], Meta(description="The first 20 of these files, relative to the checkout")]
    history: Annotated[str, Meta(description="The branches, tags and stashes that it has removed, or ''")]
    not_saved: Annotated[str, Meta(description="Why the snapshot before the call is incomplete, or ''")]


class SavedCalls(msgspec.Struct):
    """A list of calls that have changed a checkout, newest first."""

    calls: list[SavedCall]


Action = Literal["restore", "remove", "merge", "history", "skip", "unsure", "lost"]


class UndoStep(msgspec.Struct):
    """One step of an undo, for a file, a directory (its path ends with `/`) or a git reference.

    `skip` leaves a file as it is, and `lost` means that its previous content was not saved. `detail` gives the reason.
    `unsure` keeps a change that somebody else may have made, unless `only` names the path. The same path can have a
    second step, which reverts the changes whose author is certain.
    """

    action: Action
    path: Annotated[str, Meta(description="Relative to the checkout, or absolute outside of it")]
    files: int
    detail: str


class UndoPlan(msgspec.Struct, rename="camel", kw_only=True):
    """The steps of an undo: at most 5,000, those that need attention first."""

    calls: Annotated[list[str], Meta(description="The calls that it reverts, newest first")]
    agents: Annotated[list[str], Meta(description="The agents whose changes it reverts or keeps in a merge")]
    workspace: str
    checkout: str
    steps: list[UndoStep]
    files: Annotated[int, Meta(description="Number of files, directories and references that it changes")]
    fingerprint: Annotated[str, Meta(description="Changes whenever the undo would do something else")]
    undo_id: Annotated[str, Meta(description="The id under which this undo can be undone; '' if nothing was changed")]


class UndoSelection(msgspec.Struct, frozen=True):
    """The changes that the user wants to undo."""

    workspace: str
    target: str  # a call, an agent or a task
    only: tuple[str, ...] = ()  # limits the undo to these files or directories
    leased: dict[str, str] = {}  # absolute path -> the session that holds the file's lease
    with_unsure: bool = False  # also revert the changes that somebody else may have made


class UndoDiff(msgspec.Struct, rename="camel"):
    """What the calls have changed, as a unified diff. It is cut off after 1 MB."""

    diff: str
    is_cut_off: bool


class ForgottenFiles(msgspec.Struct):
    """The number of files and of their saved versions that were erased."""

    files: int
    versions: int


class LeftOutFolder(msgspec.Struct, rename="camel", frozen=True):
    """A folder that is too large to save. If git does not ignore it, it may hold source files."""

    path: Annotated[str, Meta(description="Relative to the checkout, with a `/` at the end")]
    reason: Annotated[str, Meta(description="Such as `ignored by git, over 100 MB`")]
    is_ignored: bool


ProtectionState = Literal["protected", "scanning", "slow", "full", "disk_full"]


class CheckoutProtection(msgspec.Struct, rename="camel", frozen=True, kw_only=True):
    """Whether a checkout's source files are saved. `reason` and `remedy` are '' unless the user needs to act."""

    checkout: str
    state: ProtectionState
    reason: str = ""
    remedy: str = ""
    left_out: Annotated[list[LeftOutFolder], Meta(description="At most 20 folders")] = []


class UndoDiagnosis(msgspec.Struct):
    """A problem of the snapshots, and what to do about it."""

    cause: str
    remedy: str

    def describe(self) -> str:
        return f"{self.cause}; {self.remedy}" if self.remedy else self.cause


class UndoStatus(msgspec.Struct, rename="camel", kw_only=True, omit_defaults=True):
    """The state of the snapshots on the server's machine. `problems` has each of the `diagnoses` as one line."""

    is_on: bool
    is_local: Annotated[bool, Meta(description="Whether the caller is the server's user, on the server's machine")]
    folder: str
    bytes: int
    bytes_max: int
    days: int
    problems: list[str]
    diagnoses: list[UndoDiagnosis] = []
