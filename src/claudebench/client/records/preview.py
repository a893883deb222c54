"""A preview runs the application as a merge would leave it. These records are for the dashboard's previews."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated

import msgspec
from msgspec import Meta

from claudebench.client.records.change import ChangeId

PAGES_MAX = 8
LOG_BYTES_MAX = 8_000
TEXT_MAX = 1_000
PreviewText = Annotated[str, Meta(max_length=TEXT_MAX)]
PageUrl = Annotated[str, Meta(pattern=r"^http://(localhost|127(\.[0-9]{1,3}){3}):[0-9]{1,5}$(?!\n)")]


class PreviewState(StrEnum):
    """How far a preview is."""

    REQUESTED = "requested"
    PREPARING = "preparing"
    RUNNING = "running"
    STOPPING = "stopping"
    ENDED = "ended"


class PreviewStatus(msgspec.Struct, rename="camel", kw_only=True, omit_defaults=True):
    """What a preview's executor has last reported."""

    state: PreviewState
    subject: Annotated[PreviewText, Meta(description="What it contains, such as `main with t-2`")] = ""
    command: Annotated[PreviewText, Meta(description="The name of the run command")] = ""
    urls: Annotated[list[PageUrl], Meta(max_length=PAGES_MAX, description="Its pages, on the executor's machine")] = []
    is_outdated: Annotated[bool, Meta(description="Whether a merge would now give other files")] = False
    log: Annotated[str, Meta(max_length=LOG_BYTES_MAX, description="The end of its output")] = ""
    problem: Annotated[PreviewText, Meta(description="Why it has ended, unless the user has stopped it")] = ""
    edits: Annotated[PreviewText, Meta(description="A sentence that names its edits, and where they are")] = ""


class PreviewWish(msgspec.Struct, frozen=True):
    """One request for a preview."""

    id: ChangeId
    number: Annotated[int, Meta(ge=0, le=2**53, description="Tells the requests for one change apart")]


class PreviewReport(msgspec.Struct):
    """The status of the preview that an executor runs for a request."""

    wish: PreviewWish
    status: PreviewStatus
