"""Requests and results of path leases."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import UNSET, Meta, UnsetType, field

from claudebench.agents.domains.hooks.model import BackgroundTasks, HookRequest, TurnId
from claudebench.agents.domains.sessions.model import SessionTask
from claudebench.core.store.workspaces import AllWorkspaces

LEASED_MAX = 100  # of one call
CHECKED_MAX = 1_000  # of one call
LISTED_MAX = 1_000
Path = Annotated[str, Meta(min_length=1, max_length=4096)]
Paths = Annotated[list[Path], Meta(max_length=CHECKED_MAX)]
NOT_CHECKED = "ClaudeBench could not check whether another agent is changing the same files: read them again first."


class TakeLeases(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True):
    """The parameters of `lease.take`."""

    files: Annotated[Paths, Meta(description="Absolute paths of files that the call changes; 100 are leased")] = field(
        default_factory=list
    )
    globs: Annotated[
        Paths, Meta(description="Absolute globs of further paths that it changes, with everything below; not leased")
    ] = field(default_factory=list)
    cwd: Annotated[str, Meta(max_length=4096, description="Working directory of the session")] = ""
    directories: Annotated[Paths, Meta(description="Report other sessions in the checkouts of these, not of `cwd`")] = (
        field(default_factory=list)
    )
    repository_wide: Annotated[bool, Meta(description="Report other sessions in all checkouts of the repository")] = (
        False
    )
    is_watching: Annotated[bool, Meta(description="The call runs despite a denial, so it waits for no file")] = False
    is_unattended: Annotated[bool, Meta(description="A worker runs the agent, so it cannot wait for a file")] = False
    discarded: Annotated[
        dict[Path, Literal["tracked", "untracked", "all"]],
        Meta(max_length=CHECKED_MAX, description="Absolute globs below which it discards changes, and of which files"),
    ] = field(default_factory=dict)


class LeaseAnswer(msgspec.Struct):
    """Whether the session may change the files. With a `denial`, no lease was taken."""

    denial: Annotated[str, Meta(description="Why it must not change them, and what to do instead; '' if it may")]
    warnings: list[str]
    others: Annotated[list[str], Meta(description="Other sessions that were active in this checkout just now")]
    question: Annotated[str, Meta(description="Whose uncommitted changes it would discard")] | UnsetType = UNSET


class ReportTurn(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True):
    """The parameters of `lease.report_turn`."""

    step: Annotated[
        Literal["begin", "background", "stop", "abort", "subagent_end"],
        Meta(description="What has happened; `background` is the start of a command that continues after its call"),
    ]
    turn_id: TurnId = None
    background_tasks: BackgroundTasks = None


class TurnAdvice(msgspec.Struct):
    """What the model has to do before it stops, '' for nothing."""

    advice: str


class ListLeases(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True):
    """The parameters of `lease.list`."""

    path: Annotated[
        Annotated[str, Meta(max_length=4096)] | None,
        Meta(description="Only this file: an absolute path, or relative to its checkout"),
    ] = None
    limit: Annotated[int, Meta(ge=1, le=LISTED_MAX, description="Maximum number of files")] = LISTED_MAX
    all_workspaces: AllWorkspaces = False


class ReleaseLeases(msgspec.Struct, rename="camel", forbid_unknown_fields=True, kw_only=True):
    """The parameters of `lease.release` and `lease.hand_over`."""

    path: Annotated[
        Path, Meta(description="The file: an absolute path, or relative to its checkout for agents of this workspace")
    ]


class ReleasedLeases(msgspec.Struct):
    """The files that other sessions can change now."""

    released: list[PathLease]


class FileChanged(HookRequest):
    path: Annotated[Path, Meta(description="Absolute path of the file")]


class PathLease(msgspec.Struct, rename="camel"):
    """A file that a session is changing. `path` is relative to the top of the checkout, or absolute without one."""

    workspace: str
    path: str
    checkout: Annotated[str, Meta(description="The host and the top directory: HOST:/home/ada/shop")]
    instance_id: Annotated[str, Meta(description="The session that holds the lease, also for its subagents")]
    since_ms: Annotated[int, Meta(description="Time since its first change, in milliseconds")]
    task: SessionTask | UnsetType = UNSET


class LeaseList(msgspec.Struct):
    leases: list[PathLease]
