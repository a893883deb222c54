"""Learns from the target's history how the project's maintainers write commit messages."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.work.commit_message import CONVENTIONAL_SUBJECT, SUBJECT_LENGTH_MAX, CommitStyle
from claudebench.work.git.commit_log import read_log

if TYPE_CHECKING:
    from claudebench.work.git.command import Git

COMMITS_READ = 1_000  # bots can make hundreds in a row
SUBJECTS_COMPARED = 40
SUBJECTS_SHOWN = 8
BOT = re.compile(r"\bbot\b|dependabot|renovate|github-actions", re.IGNORECASE)
PULL_REQUEST_NUMBER = re.compile(r" \(#\d+\)$")  # the Git host adds it, and an agent would invent one


async def read_style(git: Git, target: str) -> CommitStyle:
    """Return the style of the target's recent commits. Merges and the commits of bots do not count."""
    commits = await read_log(git, [target], "--no-merges", "--ignore-missing", f"--max-count={COMMITS_READ}")
    commits = [commit for commit in commits if not BOT.search(commit.author["GIT_AUTHOR_NAME"])]
    # People's commits come first, so that agents do not learn from their own mistakes.
    commits.sort(key=lambda commit: bool(commit.trailers("Task")))
    candidates = [commit for commit in commits if _is_example(commit.subject)][:SUBJECTS_COMPARED]
    conventional = [commit for commit in candidates if CONVENTIONAL_SUBJECT.match(commit.subject)]
    # A squash on the Git host passes no hook, so such a project also has subjects that its own rules refuse.
    examples = (conventional if len(conventional) > len(candidates) / 2 else candidates)[:SUBJECTS_SHOWN]
    subjects = dict.fromkeys(PULL_REQUEST_NUMBER.sub("", commit.subject) for commit in examples)

    sign_off = ""
    signed_count = sum(bool(commit.trailers("Signed-off-by")) for commit in examples)
    if signed_count > len(examples) / 2:
        identity = await git.run("var", "GIT_AUTHOR_IDENT", codes=(0, 128))
        if identity:
            name_and_email, _time, _zone = identity.rsplit(" ", 2)
            sign_off = f"Signed-off-by: {name_and_email}"
    return CommitStyle(tuple(subjects), sign_off)


def _is_example(subject: str) -> bool:
    """Return whether an agent can learn from a subject. A single word is usually a version number."""
    return " " in subject and len(subject) <= SUBJECT_LENGTH_MAX and subject.isprintable()
