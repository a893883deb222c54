"""Which comments on a pull request reach the agent."""

from __future__ import annotations

from dataclasses import replace

from tests.support.tables import for_each_row

from claudebench.client.records.pull_request import FEEDBACK_BYTES_MAX
from claudebench.work.forge.api.model import ForgeAuthor, ForgeComment, ForgeLineComment, ForgeReview
from claudebench.work.forge.pulls.reviews import describe_remarks, find_new_remarks

ADA = ForgeAuthor("ada", "writer")
BOT = ForgeAuthor("linter", "bot")
COMMENT = ForgeComment(id=1, body="", author=ADA)
IGNORED = ["LGTM, thanks!", "Looks good to me now :+1:", "\U0001f389", "@bob your view?", "/retest", "> Do it\n\nOK"]
REQUESTS = ["LGTM, but rename it", "Not good", "Yes", "@dev rename it", "/etc/shop is wrong", "请改名"]
REQUESTS += ["@claude rename it", "@bob @Dev rename it", "/tmp is not portable"]


@for_each_row("text", [*IGNORED, *REQUESTS])
def test_only_a_request_costs_a_run(text: str) -> None:
    """Praise does not, nor does a comment for somebody else."""
    assert bool(find_new_remarks([], [replace(COMMENT, body=text)], (), "dev")) == (text in REQUESTS)


def test_a_reply_is_judged_by_its_own_author() -> None:
    """A writer's reply in a bot's dismissed review arrives, but the bot's text does not."""
    first = ForgeLineComment(
        id=1,
        body="EVIL",
        author=BOT,
        created_at=0,
        path="a",
        line=1,
        is_on_removed_line=False,
        diff_hunk="+x",
        thread="1",
    )
    comments = (first, replace(first, id=2, body="Do that", author=ADA))
    review = ForgeReview(id=1, body="EVIL", author=BOT, verdict="dismissed", submitted_at=0, comments=comments)

    [remark] = find_new_remarks([review], [], (), "dev")

    assert remark.text.startswith("Do that")
    assert "EVIL" not in remark.text


def test_comments_that_do_not_fit_come_later() -> None:
    """No comment is marked as delivered after it was cut off."""
    comments = [replace(COMMENT, id=number, body="x" * 8_000) for number in range(3)]

    feedback = describe_remarks(find_new_remarks([], comments, (), "dev"), has_approval=False)

    assert len(feedback.reason) < FEEDBACK_BYTES_MAX
    [later] = find_new_remarks([], comments, feedback.keys, "dev")
    assert later.key.startswith("comment/2/")


def test_ticking_a_box_is_no_edit() -> None:
    """A reviewer who ticks off their own list starts no agent."""
    [remark] = find_new_remarks([], [replace(COMMENT, body="- [ ] Rename it")], (), "dev")

    assert not find_new_remarks([], [replace(COMMENT, body="- [x] Rename it")], [remark.key], "dev")
