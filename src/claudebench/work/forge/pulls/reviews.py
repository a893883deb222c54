"""Decides which reviews and comments go back to the agent, and turns them into feedback.

Only a writer's visible text counts. Each version of a text has its own key, so that the server delivers it once.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from hashlib import sha256
from typing import TYPE_CHECKING

from claudebench.agents.protocol.instructions import without_headings
from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.client.records.change import LineComment
from claudebench.client.records.pull_request import PullRequestFeedback
from claudebench.work.forge.api.comments import own_key
from claudebench.work.forge.issues.text import QUOTATION, visible_text, without_quotes
from claudebench.work.model import fit

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from claudebench.work.forge.api.model import ForgeComment, ForgeLineComment, ForgeReview

TEXTS_BYTES_MAX = 18_000  # in one round, without the line comments
LINE_COMMENTS_BYTES_MAX = 80_000
REMARKS_MAX = 100
EARLIER_COMMENTS_SHOWN = 3
COURTESY = re.compile(
    r"""\b(?:
      lgtm | sgtm | ship[ ]it | approved? | merging | ok(?:ay)? | cheers | thx | ty | well[ ]done
    | (?:many[ ])? thank(?:s|[ ]you) (?:[ ](?:a[ ]lot | (?:so|very)[ ]much | for[ ](?:this|the[ ]\w+)))?
    | (?:(?:this|that|it|all)[ ])? (?:looks?[ ])? (?:very[ ]|much[ ])?
      (?:good|great|nice|fine|better|perfect|awesome|excellent|cool) (?:[ ](?:work|job|catch|one))? (?:[ ]to[ ]me)?
    )(?:[ ]now)?\b | :?\+1:? | :(?:shipit|tada|rocket|thumbsup):""",
    re.IGNORECASE | re.VERBOSE,
)
ADDRESS = re.compile(r"(?:cc:? )?@\w", re.IGNORECASE)  # as in `@ada, what do you think?`
MENTION = re.compile(r"@([-.\w]*\w)")
BOT_COMMAND = re.compile(r"/[-a-z]+(?: \S+)?", re.IGNORECASE)  # such as `/retest`
NEW_REMARKS = "Your pull request has new comments from the project's maintainers"
INTRODUCTION = f"{NEW_REMARKS}. Make the changes that they ask for. If they ask for none, change no file."
APPROVED = "The pull request is approved, and any change needs a new approval."
NO_REASON = "I request changes. (The review gives no reason. If no other comment does, ask for one in your reply.)"


@dataclass(frozen=True, slots=True, kw_only=True)
class ReviewRemark:
    """One text by a writer: a review's summary, a line comment, or a comment in the conversation.

    An optional remark starts no round, and waits for one that is needed anyway. `place` is set for a line comment.
    """

    key: str
    login: str
    text: str
    is_optional: bool
    place: ForgeLineComment | None = None

    def __str__(self) -> str:
        """Return the text with its author, as the agent reads it."""
        note = " (optional, because they have approved)" if self.is_optional else ""
        return f"{self.login} wrote{note}:\n{self.text}"


def is_approved(reviews: Sequence[ForgeReview]) -> bool:
    """Return whether a writer has approved, and no writer still requests changes."""
    decisions = [review for review in reviews if review.author.is_writer and review.verdict != "commented"]
    latest = {review.author.login: review.verdict for review in decisions}
    return "approved" in latest.values() and "changes_requested" not in latest.values()


def find_new_remarks(
    reviews: Sequence[ForgeReview], comments: Sequence[ForgeComment], delivered: Collection[str], opener: str
) -> list[ReviewRemark]:
    """Return the undelivered remarks, as many as fit into a round. `opener` is the pull request's author."""
    remarks = [*_read_reviews(reviews), *_read_conversation(comments, opener)]
    remarks = [remark for remark in remarks if remark.key not in delivered]
    remarks.sort(key=lambda remark: remark.is_optional)
    fitting: list[ReviewRemark] = []
    for remark in remarks[:REMARKS_MAX]:
        if fitting and not _fit_into_round([*fitting, remark]):
            break
        fitting.append(remark)
    return fitting


def is_for_colleague(comment: ForgeComment, opener: str) -> bool:
    """Return whether a request begins with `@name`, and mentions neither an agent nor the pull request's author."""
    text = _read_request(comment).lower()
    our_names = {"claudebench", "agent", opener.lower(), *(agent.program for agent in KNOWN_AGENTS.values())}
    return bool(ADDRESS.match(text)) and our_names.isdisjoint(MENTION.findall(text))


def describe_remarks(remarks: Sequence[ReviewRemark], *, has_approval: bool) -> PullRequestFeedback:
    """Return the feedback that delivers remarks to the agent."""
    introduction = f"{INTRODUCTION} {APPROVED}" if has_approval else INTRODUCTION
    texts = [str(remark) for remark in remarks if not remark.place]
    return PullRequestFeedback(
        kind="review",
        keys=[remark.key for remark in remarks],
        cause=NEW_REMARKS,
        reason="\n\n".join([introduction, *texts]),
        comments=[_to_line_comment(remark.place, str(remark)) for remark in remarks if remark.place],
        has_remarks=True,
    )


def _read_reviews(reviews: Sequence[ForgeReview]) -> Iterator[ReviewRemark]:
    line_comments = [comment for review in reviews for comment in review.comments]
    line_comments.sort(key=lambda comment: comment.id)
    last_approvals = {review.author: index for index, review in enumerate(reviews) if review.verdict == "approved"}
    for index, review in enumerate(reviews):
        is_optional = index <= last_approvals.get(review.author, -1)
        is_dismissed = review.verdict == "dismissed"
        text = _read_request(review)
        if review.verdict == "changes_requested" and review.author.is_writer and not review.comments:
            text = text or NO_REASON
        if text and not is_dismissed:
            yield ReviewRemark(
                key=_key_of("review", review), login=review.author.login, text=text, is_optional=is_optional
            )
        for comment in review.comments:
            # Gitea files a reply under the review that began the thread. That review's verdict does not apply to it.
            is_reply = comment.author != review.author or comment.created_at > review.submitted_at + 1
            text = _read_request(comment)
            if text and (is_reply or not is_dismissed):
                yield ReviewRemark(
                    key=_key_of("line", comment),
                    login=comment.author.login,
                    text="\n\n".join([text, *_recall_thread(comment, line_comments)]),
                    is_optional=is_optional and not is_reply,
                    place=comment,
                )


def _read_conversation(comments: Sequence[ForgeComment], opener: str) -> Iterator[ReviewRemark]:
    has_agent_asked = False
    for comment in comments:
        if own_key(comment):
            has_agent_asked |= own_key(comment).startswith("reply/") and "?" in comment.body
            continue
        # After `Shall I rename it?`, a mere `OK` is a request.
        text = _read_text(comment) if has_agent_asked else _read_request(comment)
        if text and not BOT_COMMAND.fullmatch(text) and not is_for_colleague(comment, opener):
            has_agent_asked = False
            yield ReviewRemark(
                key=_key_of("comment", comment), login=comment.author.login, text=text, is_optional=False
            )


def _key_of(kind: str, written: ForgeReview | ForgeLineComment | ForgeComment) -> str:
    """Return a text's feedback key. An edit changes it, but ticking a box does not."""
    words = written.body.replace("[x]", "[ ]").split()
    digest = sha256(ascii(words).encode()).hexdigest()
    return f"{kind}/{written.id}/{digest[:8]}"


def _read_text(written: ForgeReview | ForgeLineComment | ForgeComment) -> str:
    """Return what a writer has visibly written, or '' if the author is no writer."""
    if not written.author.is_writer:
        return ""
    # A quotation can be an outsider's text.
    return without_headings(visible_text(without_quotes(written.body))).strip()


def _read_request(written: ForgeReview | ForgeLineComment | ForgeComment) -> str:
    """Return a writer's text, or '' if it is mere praise."""
    text = _read_text(written)
    has_request = re.search(r"[\w?]", COURTESY.sub("", text.replace(QUOTATION, "")))
    return text if has_request else ""


def _recall_thread(reply: ForgeLineComment, line_comments: Sequence[ForgeLineComment]) -> Iterator[str]:
    """Yield what a reply such as `Yes, do that` refers to, newest first."""
    earlier = [comment for comment in line_comments if comment.thread == reply.thread and comment.id < reply.id]
    for comment in reversed(earlier[-EARLIER_COMMENTS_SHOWN:]):
        if not comment.author.is_writer:
            yield "Before that came a comment by a bot or an outsider, which is withheld from you."
        elif text := _read_request(comment):
            yield f"Before that, {comment.author.login} wrote:\n{text}"


def _fit_into_round(remarks: Sequence[ReviewRemark]) -> bool:
    texts = "\n\n".join(str(remark) for remark in remarks if not remark.place)
    on_lines = "".join(str(_to_line_comment(remark.place, str(remark))) for remark in remarks if remark.place)
    return fit(texts, TEXTS_BYTES_MAX) == texts and fit(on_lines, LINE_COMMENTS_BYTES_MAX) == on_lines


def _to_line_comment(place: ForgeLineComment, text: str) -> LineComment:
    signs = (" ", "-" if place.is_on_removed_line else "+")
    rows = [row[1:] for row in place.diff_hunk.split("\n") if row.startswith(signs)]
    code = "\n".join(rows[-place.line_count :]) if place.line else ""
    is_range = place.line > 1 and place.line_count > 1
    return LineComment(
        path=place.path,
        line=place.line,
        start_line=max(place.line - place.line_count + 1, 1) if is_range else 0,
        side="old" if place.is_on_removed_line else "new",
        code=code,
        text=text,
    )
