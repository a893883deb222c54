"""Turns an agent's plain text into Markdown that is safe to publish under the user's name.

The result closes no issue, mentions nobody, loads no image, hides nothing, and contains none of our markers.
"""

from __future__ import annotations

import re
from pathlib import Path

from claudebench.work.commit_message import CONTROL_CHARACTER, LINE_LENGTH, LIST_MARKER, TRAILER
from claudebench.work.forge.markdown_blocks import parse_blocks

ZERO_WIDTH_SPACE = "\u200b"
CLOSING_REFERENCE = re.compile(
    r"""
    (?P<keyword>\b(?:close[sd]?|fix(?:e[sd])?|resolve[sd]?|reopen(?:s|ed)?)\b) [\s:(\[]{0,99}+
    (?P<issue>(?:[-\w.]{1,99}/[-\w.]{1,99})?[#!]\d+ | GH-\d+ | https?://\S{1,300}?/(?:issues|pulls?)/\d+)
    """,
    re.IGNORECASE | re.VERBOSE,
)
WORKTREE_PREFIX = re.compile(r"(?<![\w./])~?/[^\s`'\"()\[\]]{1,300}?\.worktrees/[\w.-]+/")
PRIVATE_VALUE = re.compile(
    r"""
    (?P<name> \b[A-Z][A-Z\d_]*+= | -(?:password|token|secret|key)[=\ ] | ://(?=[^\s/@]*+@) )
    (?: "[^"]*" | '[^']*' | \S+ )
    """,
    re.VERBOSE,
)
MENTION_START = re.compile(r"(?<![A-Za-z0-9])@(?=\w)")
MENTION_IN_TITLE = re.compile(r"(?<![\w`])@[-\w]++(?!/)")  # `@types/node` is a package
INLINE_SYNTAX = re.compile(
    r"""
      (?P<url>(?:://|www\.)\S*)
    | (?P<code>(?<!`)`[^`|]+`(?!`))
    | [\\`*<\[|~$] | &(?=\#?\w+;) | (?<![^\W_])_ | _(?![^\W_])
    """,
    re.IGNORECASE | re.VERBOSE,
)
BLOCK_SYNTAX = re.compile(r"^(?=#+(?:\s|$)|[-=]+\s*$|/)")  # a heading, or a bot's command such as `/approve`


def to_markdown(text: str) -> str:
    """Return a commit message's body, or a similar text, as Markdown. Lists and code keep their form."""
    text = without_local_paths(CONTROL_CHARACTER.sub("", text))
    lines = text.split("\n")
    blocks = []
    for token in parse_blocks(text, "html_block", "reference"):
        if token.level > 0 or not token.map:
            continue
        if token.type in {"fence", "code_block"}:
            blocks.append(_fence(token.content))
        else:
            start, end = token.map
            blocks.append("\n".join(map(_escape_line, _unwrap(lines[start:end]))).rstrip())
    return _disarm("\n\n".join(blocks))


def to_code(text: str) -> str:
    """Return a name or a command as a code span, without the values that can be passwords."""
    text = PRIVATE_VALUE.sub(r"\g<name>***", without_local_paths(text))
    line = " ".join(CONTROL_CHARACTER.sub("", text).replace("`", "'").split())
    return _disarm(f"`{line}`")


def to_title(subject: str) -> str:
    """Return a commit's subject as a title. It gets no invisible characters, because a squash commits it again."""
    line = " ".join(CONTROL_CHARACTER.sub("", subject).split())
    return MENTION_IN_TITLE.sub(r"`\g<0>`", keep_issues_open(line))


def keep_issues_open(text: str, *exceptions: str) -> str:
    """Turn `Fixes #12` into `Fixes issue #12`, which only links to the issue. `exceptions` are such as `#31`."""

    def rephrase(match: re.Match[str]) -> str:
        issue = match["issue"]
        return match[0] if issue in exceptions else f"{match[0].removesuffix(issue)}issue {issue}"

    return CLOSING_REFERENCE.sub(rephrase, text)


def without_local_paths(text: str) -> str:
    """Make the paths into a task's worktree relative, and replace the user's home folder with `~`."""
    text = WORKTREE_PREFIX.sub("", text)
    return re.sub(rf"(?<![\w.:]){re.escape(str(Path.home()))}/", "~/", text)


def _unwrap(lines: list[str]) -> list[str]:
    """Join the lines that were broken only for their length. A forge would show each line break."""
    joined: list[str] = []
    previous = ""
    for line in lines:
        text = line.strip()
        first_word = text.partition(" ")[0]
        was_full = len(f"{previous} {first_word}") > LINE_LENGTH - 10  # agents do not count exactly
        if previous and text and was_full and not LIST_MARKER.match(text) and not TRAILER.match(text):
            joined[-1] += f" {text}"
        else:
            joined.append(line)
        previous = line
    return joined


def _escape_line(line: str) -> str:
    marker = LIST_MARKER.match(line)
    prefix = marker[0] if marker else ""
    escaped = INLINE_SYNTAX.sub(_escape_syntax, line.removeprefix(prefix).strip())
    return prefix + BLOCK_SYNTAX.sub(r"\\", escaped)


def _escape_syntax(match: re.Match[str]) -> str:
    if match["url"]:  # a backslash would become part of the link
        return re.sub(r"[\\`<\[]|&(?=#?\w+;)", lambda found: f"%{ord(found[0]):02X}", match["url"])
    return match["code"] or f"\\{match[0]}"


def _fence(code: str) -> str:
    longest_run = max(map(len, re.findall("`+", code)), default=0)
    fence = "`" * max(3, longest_run + 1)
    return f"{fence}\n{code.rstrip()}\n{fence}"


def _disarm(markdown: str) -> str:
    # This applies to code too: bots read the raw text, and a squash can copy it into a commit message.
    markdown = MENTION_START.sub(f"@{ZERO_WIDTH_SPACE}", markdown)
    return keep_issues_open(markdown.replace("<!--", f"<{ZERO_WIDTH_SPACE}!--"))
