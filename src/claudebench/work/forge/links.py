"""How review and the dashboard present an issue or a pull request."""

from __future__ import annotations

import hashlib
import re
import shlex
from typing import TYPE_CHECKING, NamedTuple

from claudebench.client.records.pull_request import PullRequestState
from claudebench.errors import count_noun
from claudebench.work.forge.issues.records import find_issues

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.client.generated.async_commands import AsyncCommands
    from claudebench.client.records.change import CiState
    from claudebench.client.records.issue import IssueRecord
    from claudebench.client.records.pull_request import PullRequestRecord

WEB_URL = re.compile(r"https?://[\w.:\[\]-]+/[\w./%~+-]*", re.ASCII)
CI_LABELS: dict[CiState, str] = {
    "none": "no CI result",
    "pending": "CI is running",
    "passed": "CI passed",
    "failed": "CI failed",
    "needs_person": "CI needs you",
}
PULL_REQUESTS_COMMAND = "claudebench work --pull-requests"


class ForgeLink(NamedTuple):
    """An issue or a pull request. `url` is safe as a link's target, or ''. `facts` are such as `CI passed`.

    `ci` is the state that the first fact describes, for an open pull request.
    """

    kind: str
    name: str
    url: str
    facts: list[str]
    ci: CiState | None = None

    def describe(self) -> str:
        """Return one line for a terminal."""
        return " · ".join(filter(None, [f"{self.kind} {self.name}", *self.facts, self.url]))


def link_issue(issue: IssueRecord) -> ForgeLink:
    """Return the link to an issue."""
    facts: list[str] = [] if issue.state == "open" else [issue.state]
    if issue.has_unapproved_text and not issue.needs_approval:
        facts.append("has an outsider's edit that you have not approved")
    return ForgeLink("issue", issue.reference, _safe_url(issue.url), facts)


def link_pull_request(record: PullRequestRecord) -> ForgeLink:
    """Return the link to a pull request, which may not be opened yet."""
    facts = []
    if record.state is PullRequestState.OPEN:
        facts.append(CI_LABELS[record.ci])
        if record.is_approved:
            facts.append("approved")
    elif record.number:
        facts.append(record.state.value)
    if record.is_active and record.reason:
        facts.append(record.reason)
    unopened = "not opened yet" if record.is_active else "never opened"
    name = f"#{record.number}" if record.number else unopened
    ci = record.ci if record.state is PullRequestState.OPEN else None
    return ForgeLink("pull request", name, _safe_url(record.url), facts, ci)


def _safe_url(url: str) -> str:
    return url if WEB_URL.fullmatch(url) else ""


def forge_lock_name(purpose: str, *subjects: str) -> str:
    """Return a valid lock name for subjects such as a repository and a user."""
    digests = [hashlib.sha256(subject.encode(errors="replace")).hexdigest()[:10] for subject in subjects]
    return "-".join(["forge", purpose, *digests])


class UnattendedPulls(NamedTuple):
    """The warning that no worker looks after some pull requests, and the command that starts one."""

    problem: str
    command: str

    def describe(self) -> str:
        """Return one line for a terminal."""
        return f"{self.problem}; type: {self.command}"


async def find_unattended(server: AsyncCommands, records: Sequence[PullRequestRecord]) -> UnattendedPulls | None:
    """Return a warning if no worker looks after some of these pull requests."""
    active = {record.series: record for record in records if record.is_active and (record.number or record.is_ready)}
    if not active:
        return None
    held = {lock.name for lock in (await server.lock.list()).locks}
    own_member = (await server.member.get_own()).member
    count = 0
    for record in active.values():
        # A worker follows the pull requests of its user's tasks, and those that its user has begun.
        locks = {forge_lock_name("pulls", record.repository, member) for member in (own_member, record.member)}
        if held.isdisjoint(locks):
            count += 1
    if not count:
        return None
    subject = f"{count_noun(count, 'pull request')} {'is' if count == 1 else 'are'}"
    command = await _suggest_command(server, [record.task_id for record in active.values()])
    return UnattendedPulls(f"{subject} not looked after, so CI, reviews and merges go unnoticed", command)


async def _suggest_command(server: AsyncCommands, task_ids: Sequence[str]) -> str:
    """Return the command for these tasks' pull requests. Without their label, it would miss new issues."""
    issues = await find_issues(server, task_ids)
    labels = {label for issue in issues.values() for label in issue.labels if label.isprintable()}
    if len(labels) != 1:
        return PULL_REQUESTS_COMMAND
    return f"{PULL_REQUESTS_COMMAND} --issues {shlex.quote(labels.pop())}"
