"""Writes a pull request's title and body, and updates them after a revision without overwriting a person's edit.

The body has two generated blocks: the summary, and the check with the warnings and the agent's notes. An invisible
marker stores a hash of each block, and of the title. A text that no longer matches its hash has been edited, and is
left alone.
"""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from claudebench.errors import join_names
from claudebench.work.commit_message import FOLLOW_UP, without_task_trailer
from claudebench.work.forge.api.model import TITLE_CHARACTERS_MAX
from claudebench.work.forge.markdown import CLOSING_REFERENCE, to_code, to_markdown, to_title
from claudebench.work.forge.pulls.template import fill_template
from claudebench.work.model import fit

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.client.records.change import CodeChange

SUMMARIES_BYTES_MAX = 8_000  # of all changes together, before they are escaped
CHANGES_SHOWN = 40
WARNINGS_SHOWN = 30
NOTES_BYTES_MAX = 8_000  # of all changes together, before they are escaped
CALLS_SHOWN = 10
CALL_BYTES_MAX = 400
PERSON_TRAILER = re.compile(r"[\w-]+-by: .*", re.IGNORECASE)


class DescribedChange(NamedTuple):
    """A change's newest commit message, and its details. Both are masked already."""

    message: str
    details: CodeChange

    @property
    def subject(self) -> str:
        """The message's first line."""
        return self.message.partition("\n")[0].removesuffix(FOLLOW_UP)


@dataclass(frozen=True, slots=True, kw_only=True)
class PullRequestDescription:
    """The generated texts of a pull request, as Markdown. `issue` is a reference such as `#31`, or ''.

    `warnings` has what a reviewer must not miss: the risks, the agent's notes and its refused calls.
    """

    title: str
    summary: str
    check: str
    warnings: str
    agent: str
    issue: str

    def write_body(self, template: str) -> str:
        """Return a new pull request's body."""
        blocks = {name: _mark_block(name, text) for name, text in self._blocks.items()}
        closes = f"Closes {self.issue}" if self.issue else ""
        body = fill_template(template, **blocks, closes=closes, agent=self.agent)
        return f"{body}\n\n{_marker('title', self.title)}"

    def update(self, title: str, body: str) -> tuple[str, str]:
        """Return an existing title and body, with the current text in each part that nobody has edited."""
        if _marker("title", title) in body:
            body = body.replace(_marker("title", title), _marker("title", self.title))
            title = self.title
        for name, text in self._blocks.items():
            body = _replace_block(body, name, text)
        return title, body

    @property
    def _blocks(self) -> dict[str, str]:
        return {"summary": self.summary, "check": f"{self.check}\n\n{self.warnings}".strip()}


def describe_changes(title: str, changes: Sequence[DescribedChange], issue: str) -> PullRequestDescription:
    """Return the description of a branch's changes, which are given oldest first."""
    shown = changes[:CHANGES_SHOWN]
    paragraphs = []
    for change in shown:
        if len(changes) > 1:
            paragraphs.append(f"**{to_markdown(change.subject)}**")
        paragraphs.append(to_markdown(fit(_read_body(change), SUMMARIES_BYTES_MAX // len(shown))))
    return PullRequestDescription(
        title=to_title(title)[:TITLE_CHARACTERS_MAX].strip(),
        summary="\n\n".join(filter(None, paragraphs)) or to_markdown(title),
        check=_describe_check(changes),
        warnings="\n\n".join(filter(None, [_describe_warnings(changes, issue), _describe_notes(shown)])),
        agent=changes[0].details.agent,
        issue=issue,
    )


def _read_body(change: DescribedChange) -> str:
    """Return a message's body without lines such as `Signed-off-by: ...` and `Fixes #12`."""
    lines = without_task_trailer(change.message).split("\n")[1:]
    lines = [line for line in lines if not PERSON_TRAILER.fullmatch(line)]
    return "\n".join(line for line in lines if not CLOSING_REFERENCE.fullmatch(line.rstrip(".")))


def _describe_check(changes: Sequence[DescribedChange]) -> str:
    check = changes[-1].details.check
    result = "No check ran before the push."
    if check.state == "passed":
        result = f"{to_code(check.command)} passed locally{', at the second try' if check.flaky_output else ''}."
    names = list(dict.fromkeys(to_code(agent) for change in changes for agent in change.details.author.agents))
    if any(change.details.is_from_user for change in changes):
        names.append("the user")
    authors = f" by {join_names(names)}" if names else ""
    result = f"{result} Written{authors} with ClaudeBench."
    if note := check.ci_note:
        result += f"\n\n{to_markdown(note[0].upper() + note[1:])}"
    return result


def _describe_warnings(changes: Sequence[DescribedChange], issue: str) -> str:
    warnings = [warning for change in changes for warning in change.details.warnings]
    warnings += [change.details.check.rewrite_note for change in changes if change.details.check.rewritten]
    warnings += [caveat for change in changes for caveat in change.details.check.hook_caveats]
    referenced = {match["issue"] for change in changes for match in CLOSING_REFERENCE.finditer(change.message)}
    if others := sorted(referenced - {issue}):
        warnings.append(f"A commit message can close issues at the merge: {', '.join(others[:WARNINGS_SHOWN])}")
    # A file's name can contain a line break.
    lines = [f"> - {to_markdown(' '.join(warning.split()))}" for warning in dict.fromkeys(warnings)]
    if len(lines) > WARNINGS_SHOWN:
        lines[WARNINGS_SHOWN:] = [f"> - {len(lines) - WARNINGS_SHOWN} more, which `claudebench review` shows"]
    return "\n".join(["> [!WARNING]", *lines]) if lines else ""


def _describe_notes(changes: Sequence[DescribedChange]) -> str:
    """Return the agents' notes and refused calls as a quotation, so that none of it looks like our own text."""
    notes = [change.details.note for change in changes if change.details.note]
    calls = list(dict.fromkeys(call for change in changes for call in change.details.refused_calls))
    paragraphs = []
    if notes:
        paragraphs.append("**The agent's note for the reviewer:**")
    for note in notes:
        start = fit(note, NOTES_BYTES_MAX // len(notes))
        paragraphs.append(to_markdown(start))
        if len(start) < len(note):
            paragraphs.append("`claudebench review` shows the rest of this note.")
    if calls:
        lines = [f"- {to_code(fit(call, CALL_BYTES_MAX))}" for call in calls[:CALLS_SHOWN]]
        if len(calls) > CALLS_SHOWN:
            lines.append(f"- {len(calls) - CALLS_SHOWN} more, which `claudebench review` shows")
        paragraphs += ["**These calls of the agent were refused, and did not run:**", "\n".join(lines)]
    if not paragraphs:
        return ""
    lines = ["[!NOTE]", *"\n\n".join(paragraphs).split("\n")]
    return "\n".join(f"> {line}".rstrip() for line in lines)


def _marker(name: str, text: str) -> str:
    # A browser changes the line ends of the whole body when it saves an edit.
    digest = hashlib.sha256(" ".join(text.split()).encode(errors="replace")).hexdigest()
    return f"<!-- claudebench:{name}/{digest[:8]} -->"


def _mark_block(name: str, text: str) -> str:
    return f"<!-- claudebench:{name} -->\n{text}\n{_marker(name, text)}"


def _replace_block(body: str, name: str, text: str) -> str:
    before, _, rest = body.partition(f"<!-- claudebench:{name} -->")
    old_text = rest.partition(f"<!-- claudebench:{name}/")[0]
    unedited = old_text + _marker(name, old_text)
    if not rest.startswith(unedited) or old_text.split() == text.split():
        return body
    return before + _mark_block(name, text) + rest.removeprefix(unedited)
