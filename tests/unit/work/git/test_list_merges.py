"""Changelogs merge entry by entry. In the tables, `|` is a line break."""

from __future__ import annotations

from typing import NamedTuple

from hypothesis import given, settings
from hypothesis import strategies as st
from tests.support.tables import for_each_row

from claudebench.work.git.merging.lists import LINES_MAX, merge_list

NEXT = "## Unreleased||"
OLD = "## 1.1||- old|"
HISTORY = "".join(f"|## 0.{number}||- item {number}|" for number in range(LINES_MAX // 3))
MERGES = [
    ("appended", "- x|", "- x|- a|", "- x|- b|", "- x|- a|- b|"),
    ("newest first", "- x|", "- a|- x|", "- b|- x|", "- b|- a|- x|"),
    ("no bullets", "x|", "x|a|", "x|b|", "x|a|b|"),
    ("no final line break", "- x", "- x|- a", "- x|- b", "- x|- a|- b"),
    ("CRLF", "- x\r|", "- x\r|- a\r|", "- x\r|- b|", "- x\r|- a\r|- b\r|"),
    ("neighbours edited", "- x|- y|", "- X|- y|", "- x|- Y|", "- X|- Y|"),
    ("neighbours edited, reversed", "- x|- y|", "- x|- Y|", "- X|- y|", "- X|- Y|"),
    ("edited beside a new one", "- x|", "- x|- a|", "- X|", "- X|- a|"),
    ("both create the file", "", "# Changes||- a|", "# Changelog||- b|", "# Changes||- a|- b|"),
    ("same heading", OLD, f"{NEXT}- a||{OLD}", f"## [Unreleased]|- b||{OLD}", f"{NEXT}- a|- b||{OLD}"),
    ("long file", HISTORY, f"{NEXT}- a|{HISTORY}", f"{NEXT}- b|{HISTORY}", f"{NEXT}- a|- b|{HISTORY}"),
    ("shared line", "", "- a|  Thanks!|", "- b|  Thanks!|", "- a|  Thanks!|- b|  Thanks!|"),
    ("shared unindented line", "x|", "x||a|Thanks!|", "x||b|Thanks!|", "x||a|Thanks!||b|Thanks!|"),
    ("shared code", "", "- a|```|# x|```|", "- b|```|# x|```|", "- a|```|# x|```|- b|```|# x|```|"),
    ("own blank lines", "# A|# B|- x||# C|", "# A|# B|- x||# C|- a|", "# A|- b|||# B|- x||# C|",
     "# A|- b|||# B|- x||# C|- a|"),
    ("nested", "", "- CLI|  - a|", "- CLI|  - b|", "- CLI|  - a|  - b|"),
    ("placeholder", f"{NEXT}_Nothing yet._|", f"{NEXT}- a|", f"{NEXT}- b|", f"{NEXT}- a|- b|"),
    ("links", "# A|- x||[x]: y|", "# A|- x||# B|- a||[x]: y|", "# A|- x||# B|- b||[x]: y|",
     "# A|- x||# B|- a|- b||[x]: y|"),
    ("dropped with its heading", f"{NEXT}- a||{OLD}", OLD, f"{NEXT}- a|- b||{OLD}", f"{NEXT}- b||{OLD}"),
    ("already there", "- x|", "- b|- x|- a|", "- x|- b|", "- b|- x|- a|"),
    ("already released", f"{NEXT}- a|", "## 1.2||- a|- b|", f"{NEXT}- a|- b|", "## 1.2||- a|- b|"),
    ("same text as an old entry", OLD, f"{NEXT}- a||{OLD}", f"{NEXT}- old||{OLD}", f"{NEXT}- a|- old||{OLD}"),
    ("renamed", "# Fixes|- x|", "# Fixed|- x|", "# Fixes|- x|- b|", "# Fixed|- x|- b|"),
    ("released", f"{NEXT}- a|", "## 1.2||- a|", f"{NEXT}- a|- b|", f"{NEXT}- b||## 1.2||- a|"),
    ("released and reopened", f"{NEXT}- a|", f"{NEXT}## 1.2||- a|", f"{NEXT}- a|- b|", f"{NEXT}- b||## 1.2||- a|"),
    ("released with a date", "1.2|---||Unreleased||- a|", "1.2|---||Released today||- a|",
     "1.2|---||Unreleased||- a|- b|", "Unreleased|----------||- b||1.2|---||Released today||- a|"),
]  # fmt: skip
OVERLAPS = [
    ("both edit an entry", "- x|", "- a|", "- b|"),
    ("edit of a dropped entry", "- x|- a|", "- x|", "- x|- A|"),
    ("more text for a dropped entry", "- x|- a|", "- x|", "- x|- a|  more|"),
    ("item below a dropped entry", "- x|- a|", "- x|", "- x|- a|  - more|"),
    ("release of a dropped entry", f"{NEXT}- x|- a|", f"{NEXT}- x|", f"{NEXT}## 1.2||- x|- a|"),
    ("deleted section has a new entry", "# A|- x|# B|", "# A|- x|- a|# B|", "# B|"),
    ("both rename a heading", "# A|- x|", "# B|- x|", "# C|- x|"),
    ("new order", "- x|- y|", "- x|- y|- a|", "- y|- x|"),
    ("script", "#!/bin/sh|", "#!/bin/sh|a|", "#!/bin/sh|b|"),
    ("too long", "", "- a|" * (LINES_MAX + 1), "- b|"),
]


def merge_rows(*texts: str) -> str | None:
    """Merge texts in the notation of the tables."""
    merged = merge_list(*(text.replace("|", "\n") for text in texts))
    return merged and merged.replace("\n", "|")


@for_each_row(("name", "base", "ours", "theirs", "expected"), MERGES)
def test_edits_that_only_touch_are_combined(name: str, base: str, ours: str, theirs: str, expected: str) -> None:
    """The result is what a maintainer would write."""
    assert merge_rows(base, ours, theirs) == expected, name


@for_each_row(("name", "base", "ours", "theirs"), OVERLAPS)
def test_overlaps_are_not_combined(name: str, base: str, ours: str, theirs: str) -> None:
    """No side wins silently."""
    assert merge_rows(base, ours, theirs) is None, name


class ChangelogStyle(NamedTuple):
    """The format strings of a changelog."""

    release: str
    topic: str
    entry: str
    separator: str
    line_break: str

    def write(self, releases: dict[str, list[int]]) -> str:
        """Return a changelog. Even entries are additions, and odd ones are fixes."""
        text = ""
        for release, entries in {**releases, "1.0": [100, 101, 102, 103], "0.9": [104]}.items():
            text += self.release.format(release) if entries else ""
            for parity, topic in enumerate(("Added", "Fixed")):
                if items := [self.entry.format(entry) for entry in entries if entry % 2 == parity]:
                    text += self.topic.format(topic) + self.separator.join(items) + "\n\n"
        return text.replace("\n", self.line_break)


STYLES = [
    ChangelogStyle(release, topic, entry, separator, line_break)
    for release, topic in (("## {}\n\n", "### {}\n"), ("{}\n=====\n\n", "{}\n-----\n\n"), ("{}\n\n", "{}:\n"))
    for entry in ("- Entry {}", "* Entry {}\n  Thanks!", "  - See below\n\n    entry {}")
    for separator in ("\n", "\n\n")
    for line_break in ("\n", "\r\n")
]


@settings(max_examples=200, deadline=None)
@given(
    style=st.sampled_from(STYLES),
    fates=st.lists(st.sampled_from(("kept", "dropped", "ours", "theirs", "both")), max_size=10),
    our_heading=st.sampled_from(("Unreleased", "1.1")),
)
def test_each_entry_ends_once_under_its_heading(style: ChangelogStyle, fates: list[str], our_heading: str) -> None:
    """In any style, no entry is lost, doubled, brought back or released, and only the order is the merge's choice."""

    def entries(*wanted: str) -> list[int]:
        return [entry for fate in wanted for entry in range(len(fates)) if fates[entry] == fate]

    def sections(text: str) -> list[list[str]]:
        topics = [release.replace("Fixed", "|F").replace("Added", "|A") for release in text.split("1.")]
        return [sorted(topic.strip("#\r\n ") for topic in release.split("|")) for release in topics]

    base = style.write({"Unreleased": entries("kept", "dropped")})
    ours = {our_heading: entries("kept", "both", "ours")}
    theirs = style.write({"Unreleased": entries("kept", "dropped", "both", "theirs")})
    expected = {"Unreleased": [], **ours}
    expected["Unreleased"] = expected["Unreleased"] + entries("theirs")

    merged = merge_list(base, style.write(ours), theirs)

    assert merged is not None
    assert sections(merged) == sections(style.write(expected))
    assert merge_list(base, merged, theirs) == merged


LINES = ("", " ", "# A", "## Unreleased", "1.0", "---", "- a", "- b", "  - c", "  d", "e", "```", "[a]: b", "f\r")
TEXTS = st.lists(st.sampled_from(LINES), max_size=12).map(lambda lines: "\n".join(["start", *lines, "end", ""]))


@settings(max_examples=200, deadline=None)
@given(base=TEXTS, ours=TEXTS, theirs=TEXTS)
def test_any_text_survives(base: str, ours: str, theirs: str) -> None:
    """A malformed file is not reformatted, and no merge invents a line."""
    assert merge_list(base, ours, base) == ours
    assert set((merge_list(base, ours, theirs) or "").split()) <= {*ours.split(), *theirs.split()}
