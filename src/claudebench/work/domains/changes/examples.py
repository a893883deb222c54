"""Examples and errors of the commands for changes and pull requests."""

from __future__ import annotations

from typing import Any

from msgspec import to_builtins

from claudebench.client.records.change import ChangeRecord, CodeChange
from claudebench.core.rpc.command_docs import CommandDocs, Example
from claudebench.errors import Conflict, LimitReached, NotFound, Stale
from claudebench.work.review.digest import digest_revision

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
OUTCOME = {"id": ID, "title": TITLE, "state": "landed", "revision": 1}
RECORD = {"series": SERIES, "term": 1, "outcomes": [OUTCOME]}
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
LANDED = (*BEGUN, ("change.record", RECORD | {"outcomes": [OUTCOME | {"details": {}}]}))
REVIEWED = {"id": ID, "digest": digest_revision(1, CodeChange())}
APPROVED = (*LANDED, ("change.approve", REVIEWED))
CLONE = "clone/7c1e09b2d4a6f358"
HEARTBEAT = {"series": SERIES, "executor": "3fa85f64", "clone": CLONE, "target": "main", "leaseMs": 8_000}
FINISH_MERGE = {"series": SERIES, "clone": CLONE, "revisions": CONFIRM["revisions"]}
MESSAGE = "docs: add the release notes"
REWORD = REVIEWED | {"message": MESSAGE}
FINISH_REWORD = {"id": ID, "message": MESSAGE}
FINISH_DROP = {"series": SERIES, "term": 1, "id": ID, "isMerged": False}
ASSIGN = {"taskId": "t-1", "epoch": 1, "repository": "github.com/acme/shop", "target": "main"}
ASSIGNED = (*CLAIMED, ("pull_request.assign", ASSIGN))
SEEN = {"state": "open", "number": 40, "url": "https://github.com/acme/shop/pull/40"}
OPEN = {"series": "t-1", "version": 0} | SEEN
OPENED = (*ASSIGNED, ("pull_request.record", OPEN))
DELIVER = {"series": "t-1", "feedback": {"kind": "review", "keys": ["review-7"], "reason": REJECT["reason"]}}

_RECORD = ChangeRecord(id=ID, task_id="t-1", series=SERIES, title=TITLE, updated_at="2026-03-01T09:00:05.000Z")
_QUEUED = to_builtins(_RECORD) | {"state": "queued", "revision": 1}
_REJECTED = _QUEUED | {"state": "rejected", "rejectedRevision": 1, "rejections": 1, "reason": REJECT["reason"]}
_DROPPED = _QUEUED | {"state": "dropped", "removedRevision": 1, "droppedRevision": 1, "rejections": 1}
_ALLOWED = _QUEUED | {"state": "working", "allowed": [FINDING]}
_LANDED = OUTCOME | REVIEWED | {"series": SERIES, "landedRevision": 1, "updatedAt": _RECORD.updated_at}
_APPROVED = _LANDED | {"approvedBy": "owner"}
_REWORDING = _LANDED | {"newMessage": {"text": MESSAGE, "by": "owner"}}
_LEASE = {"user": "owner", "mergeClone": CLONE, "position": "1-1"}
_SERIES = {"name": SERIES, "term": 1}
_UNOPENED = {
    "series": "shared/pull/t-1-9f2c41",
    "taskId": "t-1",
    "repository": ASSIGN["repository"],
    "target": "main",
    "branch": "claudebench/pull/t-1-9f2c41",
    "state": "unopened",
    "taskStatus": "in_progress",
}
_OPEN = _UNOPENED | SEEN | {"version": 1}

EXAMPLES = {
    "pull_request.assign": CommandDocs(
        (Example("a task's first attempt", ASSIGN, {"pullRequest": _UNOPENED}, given=CLAIMED),),
        errors=(NotFound, Conflict, Stale, LimitReached),
    ),
    "pull_request.list": CommandDocs((Example("all active ones", {}, {"pullRequests": [_OPEN]}, given=OPENED),)),
    "pull_request.record": CommandDocs(
        (Example("it was opened", OPEN, _OPEN, given=ASSIGNED),), errors=(NotFound, Conflict, Stale)
    ),
    "pull_request.deliver": CommandDocs(
        (Example("a review", DELIVER, {"result": "delivered"}, given=OPENED),), errors=(NotFound, LimitReached)
    ),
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
    "change.approve": CommandDocs(
        (Example("a landed change", REVIEWED, _APPROVED, given=LANDED),), errors=(NotFound, Conflict)
    ),
    "change.request_merge": CommandDocs(
        (Example("one change", {"changes": [REVIEWED]}, {"user": "owner"}, given=APPROVED),),
        errors=(NotFound, Conflict),
    ),
    "change.heartbeat": CommandDocs(
        (Example("the only executor", HEARTBEAT, _LEASE, given=LANDED),), errors=(LimitReached,)
    ),
    "change.finish_merge": CommandDocs((Example("merged, not pushed", FINISH_MERGE, {}, given=APPROVED),)),
    "change.reword": CommandDocs(
        (Example("a landed change", REWORD, _REWORDING, given=LANDED),), errors=(NotFound, Conflict)
    ),
    "change.finish_reword": CommandDocs(
        (Example("it is written", FINISH_REWORD, {}, given=(*LANDED, ("change.reword", REWORD))),)
    ),
    "change.finish_drop": CommandDocs(
        (Example("an unmerged change", FINISH_DROP, {}, given=(*LANDED, ("change.drop", REVIEWED))),), errors=(Stale,)
    ),
    "change.drop": CommandDocs(
        (Example("a queued change", {"id": "t-1"}, _DROPPED, given=QUEUED),), errors=(NotFound, Conflict)
    ),
}
