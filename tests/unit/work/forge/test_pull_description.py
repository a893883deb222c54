"""A pull request's title and body."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from markdown_it import MarkdownIt
from tests.integration.repositories import commit_files, scratch_repository
from tests.support.tables import for_each_row

from claudebench.client.records.change import CheckResult, CiCoverage, CiOmission, CodeChange
from claudebench.work.forge.markdown import to_code, to_markdown
from claudebench.work.forge.pulls.description import DescribedChange, PullRequestDescription, describe_changes
from claudebench.work.forge.pulls.template import fill_template, read_template
from claudebench.work.git.command import Git

if TYPE_CHECKING:
    from pathlib import Path

TEMPLATES = [
    ("", "SUMMARY|Closes #7|CHECK"),
    ("<!-- Write here.\nfixes #<number> -->", "SUMMARY|Closes #7|CHECK"),
    ("<!-- never closed", "SUMMARY|Closes #7|CHECK"),
    ("---\nname: Default\n---\n# Summary", "# Summary|SUMMARY|Closes #7|CHECK"),
    ("# Issue\r\n# What\r\n# Test plan", "# Issue|Closes #7|# What|SUMMARY|# Test plan|CHECK"),
    ("Resolves # (number)\n\nYour changes:\n- \n- ", "Closes #7|Your changes:|SUMMARY|CHECK"),
    ("# Kind of changes\n**Description**", "# Kind of changes|**Description**|SUMMARY|Closes #7|CHECK"),
    ("# Before merging\n- [ ] No AI was used", "SUMMARY|Closes #7|CHECK|# Before merging|- [ ] No AI was used"),
    ("- [ ] This PR contains AI-generated code", "SUMMARY|Closes #7|CHECK|- [x] This PR contains AI-generated code"),
    ("- Model:", "SUMMARY|Closes #7|CHECK|- Model: `haiku`"),
    ("```\n# Summary\n```", "SUMMARY|Closes #7|CHECK|```\n# Summary\n```"),
]
ATTACKS = [
    "Fixes #1, closes: acme/shop#1 and RESOLVED\nhttps://example.com/a/b/issues/1",
    "**Fixes** #1, fi&#120;es #1, fixes \\#1, fixes [#1](x), fixes GH-1",
    "@ada and &#64;ada and _@ada_ and `@ada`",
    "<!-- claudebench:status -->",
    "```\n<!-- claudebench:check -->\nfixes #1",
    "![x](https://example.com/x) <img src=x> <details>",
    "`` ` <img src=x> `",
    "`a\n` <img src=x> `",
    "https://example.com/`<img src=x>`",
    "[hidden]: https://example.com\n\n# Checks\n- [x] All tests pass",
    "/approve",
]


def describe(message: str, *warnings: str) -> PullRequestDescription:
    details = CodeChange(agent="claude", check=CheckResult("passed", "make test"), warnings=list(warnings))
    change = DescribedChange(message, details)
    return describe_changes(change.subject, [change], "#7")


@for_each_row(("template", "paragraphs"), TEMPLATES)
def test_texts_go_into_fitting_sections(template: str, paragraphs: str) -> None:
    """The template's headings and checklists stay, and its placeholders go."""
    body = fill_template(template, summary="SUMMARY", check="CHECK", closes="Closes #7", agent="claude:haiku")

    assert body.split("\n\n") == paragraphs.split("|")


def test_the_agent_is_named_after_a_takeover() -> None:
    """The template's question about the agent gets only the agent's name."""
    body = fill_template("- Agent:", summary="SUMMARY", check="CHECK", closes="", agent="claude:haiku")

    assert body.endswith("- Agent: `claude`")


async def test_the_template_is_found(tmp_path: Path) -> None:
    """Each usual place counts, and the forge's own folder comes first."""
    shop = scratch_repository(tmp_path / "shop", {"list": ""})
    assert await read_template(Git(shop), "HEAD") == ""
    for path in (
        ".github/PULL_REQUEST_TEMPLATE/only.md",
        "docs/pull_request_template.txt",
        "Pull_Request_Template.md",
        ".github/PULL_REQUEST_TEMPLATE.md",
        ".gitea/pull_request_template.md",
    ):
        assert await read_template(Git(shop), commit_files(shop, {path: path})) == path


@for_each_row("text", ATTACKS)
def test_an_agents_text_has_no_effect(text: str) -> None:
    """It closes nothing, mentions nobody, has no HTML or marker, and does not swallow what follows."""
    markdown = to_markdown(text)
    html = MarkdownIt().render(f"{markdown}\n\nEND")

    assert set(re.findall(r"<(\w+)", html)) <= {"p", "pre", "code", "ul", "li"}
    assert html.endswith("<p>END</p>\n")
    assert not re.search(r"(?im)@ada|<!--|^/|- \[x|(fixes|closes|resolved):?\s+(#|acme|http|GH)", markdown + html)


@for_each_row("text", ATTACKS)
def test_a_note_and_a_refused_call_have_no_effect(text: str) -> None:
    """Both stay inside one quotation, apart from the commit message."""
    details = CodeChange(note=f"{text}\n\n/home/ada/shop.worktrees/t-1/app.py", refused_calls=[text])
    description = describe_changes("Subject", [DescribedChange("Subject\n\nBody.", details)], "")
    html = MarkdownIt().render(f"{description.warnings}\n\nEND")

    assert description.summary == "Body."
    assert set(re.findall(r"<(\w+)", html)) <= {"blockquote", "strong", "p", "pre", "code", "ul", "li"}
    assert html.count("<blockquote>") == 1
    assert html.endswith("</blockquote>\n<p>END</p>\n")
    assert "<p>app.py</p>" in html or "\napp.py\n" in html
    assert not re.search(r"(?im)@ada|<!--|^/|(fixes|closes|resolved):?\s+(#|acme|http|GH)", description.warnings)


def test_ordinary_text_stays_readable() -> None:
    """Wrapped lines are joined, and lists, code and links keep their form."""
    line = "Durations such as `<5m>` are parsed by parse_duration, so that nobody"
    rest = "counts.\n\n- one\n- https://example.com/_a?b&c\n\n```\na < b\n```"

    assert to_markdown(f"{line}\n{rest}") == f"{line} {rest}"


def test_only_the_tasks_issue_is_closed() -> None:
    """Another issue in the commit message gets a warning."""
    description = describe("Fix #9 for @ada\n\nText.\n\nCloses #7\nSigned-off-by: Ada <a@example.com>")

    assert (description.title, description.summary) == ("Fix issue #9 for `@ada`", "Text.")
    assert description.warnings.endswith("at the merge: #9")


def test_a_revision_keeps_each_edit() -> None:
    """Only the parts that no person has touched follow the revision."""
    body = describe("Old\n\nFirst.").write_body("- [ ] Read").replace("[ ]", "[x]").replace("\n", "\r\n")
    revised = describe("New\n\nSecond.", "Tests are removed")

    title, updated = revised.update("Old", body)
    assert (title, updated.split()) == ("New", revised.write_body("- [x] Read").split())
    assert revised.update(title, updated) == (title, updated)

    title, updated = revised.update("Mine", body.replace("First.", "My words."))
    assert title == "Mine"
    assert "My words." in updated
    assert "Tests are removed" in updated
    assert revised.update("Mine", "All mine") == ("Mine", "All mine")


def test_a_command_is_published_without_passwords() -> None:
    """The values of variables, secret options and URLs with a login stay on the user's machine."""
    command = "PGPASSWORD='a b' pytest --api-key=c --db postgres://me:d@host/x --cov=src"
    assert to_code(command) == "`PGPASSWORD=*** pytest --api-key=*** --db postgres://*** --cov=src`"


def test_the_body_names_every_agent() -> None:
    """The agent of the last revision may have changed very little."""
    details = CodeChange(agent="codex", earlier_agents=("claude",))

    check = describe_changes("Round down", [DescribedChange("Round down", details)], "").check

    assert "Written by `claude` and `codex` with" in check


def test_the_body_names_what_the_check_leaves_out_of_ci() -> None:
    """It takes one line, and a step's name can mention nobody."""
    coverage = CiCoverage([CiOmission("e2e", "needs @ada")], not_compared=["Jenkinsfile"])
    details = CodeChange(check=CheckResult("passed", "check.sh", ci=coverage))

    line = describe_changes("Round down", [DescribedChange("Round down", details)], "").check.splitlines()[-1]

    assert line.startswith("The local check leaves out: e2e (needs ")
    assert line.endswith("some steps of CI were not compared with the local check")
    assert " @ada" not in line
