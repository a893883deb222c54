"""Sentences by which builds before 0.9.0 recognised a state. Records that they have written have no other sign of it.

These are copies for reading old records. Never reword them, and never show them.
"""

from __future__ import annotations

import re

OPENING_STEPS = {
    "its branch is being checked on top of the target": "checking",
    "its branch is being repaired, because the target has moved": "repairing",
    "the target branch fails the check by itself": "target_fails",
    "it is being opened": "creating",
}
"""The `OpeningStep` of a pull request, by its reason."""
HOOK_TITLES = ("pre-commit hook (", "commit-msg hook (")
"""The starts of a `CheckResult.command` that is a commit hook."""
USER_AS_AUTHOR = re.compile(r"the user(?:, after (?P<agent>.*))?", re.DOTALL)
"""A `CodeChange.agent` after a takeover."""
PRIVATE_QUESTION = re.compile(
    r"claudebench (review allow|task takeover)|Nobody approved this call|The change cannot be pushed without you\."
)
"""A part of a question that must not be shown on a forge."""
OPEN_QUESTION_END = "_The next comment by somebody with write access goes to the agent as the answer._"
"""The last line of a comment on a forge whose question has no answer yet."""
REJECTION_START = "The change was rejected in review"
"""The start of an instruction that is a rejection."""
NEW_REMARKS = "Your pull request has new comments from the project's maintainers."
"""A part of a rejection that has remarks from a pull request's reviewers."""
ONLY_LINE_COMMENTS = "See the line comments."
"""The reason of a rejection that has no overall comment."""
TAKEOVER_REASON = "taken over"
"""The reason of a change that is rejected because its user has taken it over."""
CAUSE_END = ". "
"""In the reason of a pull request's feedback, this separates the cause from the instruction for the agent."""
SETBACK_NOTES = ("check failed", "conflict", "stopped")
"""The starts of a worker's note that is a setback."""
QUESTION_ACTIVITY = "asks you: "
"""The start of a session's activity that is a question for its user."""
USAGE_REASONS = {
    "its transcript was not found": "transcript_missing",
    "it runs on another machine, which has reported no counts": "remote",
    "its transcript has no counts": "no_counts",
    "it works, but has reported no counts": "not_reported",
    "the requests of a subagent were not found": "subagents",
    "it has run a task, and no model request was counted": "uncounted_program",
}
"""The code for why a usage row has no counts, by its reason."""
ANSWERED_IN_DIALOG = "it was answered in the dialog of the agent"
"""The reason of an `approval.closed` event that would now have `inDialog`."""
