"""Examples and errors of the change commands."""

from __future__ import annotations

from typing import Any

from msgspec import to_builtins

from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.errors import Conflict, LimitReached, NotFound, Stale
from claudebench.work.change import ChangeRecord

ID = "9f2c41d07be3"
SERIES = "shared/main"
TITLE = "Write the release notes"
UPDATE = {"taskId": "t-1", "epoch": 1, "series": SERIES, "state": "queued", "revision": 1}
CLAIMED: tuple[tuple[str, dict[str, Any]], ...] = (
    ("system.register", {"instanceId": "worker-1", "roles": ["python"]}),
    ("task.create", {"text": TITLE}),
    ("task.claim", {"instanceId": "worker-1"}),
)
QUEUED = (*CLAIMED, ("change.update", UPDATE))
BEGUN = (("change.begin_rebuild", {"series": SERIES}),)
CONFIRM = {"series": SERIES, "term": 1, "revisions": [{"id": ID, "revision": 1}]}
RECORD = {"series": SERIES, "term": 1, "outcomes": [{"id": ID, "title": TITLE, "state": "landed", "revision": 1}]}
REJECT = {"id": "t-1", "reason": "Mention the new option"}
FINDING = {
    "fingerprint": "5d41402abc4b2a76b9719d911017c592",
    "place": "tests/tls.pem",
    "line": 1,
    "kind": "a private key",
}
STOPPED = (
    *CLAIMED,
    ("change.update", UPDATE | {"state": "working", "findings": [FINDING]}),
    ("task.ask", {"id": "t-1", "epoch": 1, "question": "Is this key only for tests?"}),
)
ALLOW = {"id": "t-1", "fingerprints": [FINDING["fingerprint"]]}

_RECORD = ChangeRecord(id=ID, task_id="t-1", series=SERIES, title=TITLE, updated_at="2026-03-01T09:00:05.000Z")
_QUEUED = to_builtins(_RECORD) | {"state": "queued", "revision": 1}
_REJECTED = _QUEUED | {"state": "rejected", "rejectedRevision": 1, "rejections": 1, "reason": REJECT["reason"]}
_DROPPED = _QUEUED | {"state": "dropped", "removedRevision": 1, "droppedRevision": 1, "rejections": 1}
_ALLOWED = _QUEUED | {"state": "working", "allowed": [FINDING]}
_SERIES = {"name": SERIES, "term": 1}

EXAMPLES = {
    "change.get": CommandDocs((Example("a task's change", {"id": "t-1"}, _QUEUED, given=QUEUED),), errors=(NotFound,)),
    "change.list": CommandDocs((Example("all open changes", {}, {"changes": [_QUEUED]}, given=QUEUED),)),
    "change.update": CommandDocs(
        (Example("the first revision is queued", UPDATE, _QUEUED, given=CLAIMED),),
        errors=(NotFound, Conflict, Stale, LimitReached),
    ),
    "change.begin_rebuild": CommandDocs(
        (Example("a new series", {"series": SERIES}, _SERIES),), errors=(LimitReached,)
    ),
    "change.confirm": CommandDocs((Example("all accepted", CONFIRM, {"refused": []}, given=BEGUN),), errors=(Stale,)),
    "change.record": CommandDocs(
        (Example("a commit without a task", RECORD, {"ignored": []}, given=BEGUN),), errors=(Stale, LimitReached)
    ),
    "change.reject": CommandDocs(
        (Example("a queued change", REJECT, _REJECTED, given=QUEUED),), errors=(NotFound, Conflict, LimitReached)
    ),
    "change.allow": CommandDocs((Example("a test key", ALLOW, _ALLOWED, given=STOPPED),), errors=(NotFound, Conflict)),
    "change.drop": CommandDocs(
        (Example("a queued change", {"id": "t-1"}, _DROPPED, given=QUEUED),), errors=(NotFound, Conflict)
    ),
}
