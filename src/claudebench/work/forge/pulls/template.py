"""Finds a project's pull request template, and puts texts into the sections where its maintainers expect them.

Checklists stay as they are, because most items are promises that only a person can make.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING

from claudebench.client.worker.job import to_utf8
from claudebench.work.forge.markdown import to_code

if TYPE_CHECKING:
    from claudebench.work.git.command import Git

TEMPLATE_BYTES_MAX = 16_000
LISTING_BYTES_MAX = 1_000_000
FOLDERS = (".forgejo/", ".gitea/", ".github/", "", "docs/")  # in the order of precedence
NAME = "pull_request_template"
FILE_NAMES = (f"{NAME}.md", f"{NAME}.txt", NAME, f"{NAME}/{NAME}.md", f"{NAME}/default.md")

FRONT_MATTER = re.compile(r"\A---\n\w+:.*?\n---\n", re.DOTALL)
# A comment that is a single word, such as `<!-- changelog:start -->`, is meant for a tool.
ADVICE = re.compile(r"<!--(?! ?[-\w:]{1,80} ?-->).*?(?:-->|\Z)", re.DOTALL)
EMPTY_LIST_ITEM = re.compile(r"^ *+(?:[-*]|\d\.) *+(?:\.\.\.)?$", re.MULTILINE)
HEADING = re.compile(r"#{1,6} .*|(?:[-*] )?\*\*[^*]+\*\*:?|\w[\w ]{1,50}:")
CHECKBOX = re.compile(r"^ *+[-*] \[[ xX]\]", re.MULTILINE)
ISSUE_PLACEHOLDER = re.compile(
    r"^(?P<bullet>[-*] )?(?:closes|fixes|resolves):? *+#? *+(?:[<(\[{].{0,40}[>)\]}]|[x?_.0n]*|issue\w*)\.?$",
    re.IGNORECASE | re.MULTILINE,
)
AI_DISCLOSURE = re.compile(
    r"\[ \](?= This (?:PR|pull request) (?:includes|contains) AI.generated (?:code|content)\.?$)", re.MULTILINE
)

SUMMARY_HEADING = re.compile(r"summary|descri|overview|\bwhat\b|\bchanges\b|purpose", re.IGNORECASE)
OTHER_QUESTION = re.compile(r"\b(types?|kind|breaking|current|check ?list|test\w*|issues?|facing)\b", re.IGNORECASE)
CHECK_HEADING = re.compile(r"\btest(s|ed|ing)?\b|verif|validat", re.IGNORECASE)
ISSUE_HEADING = re.compile(r"\b(issues?|tickets?|related|references)\b", re.IGNORECASE)


@dataclass(slots=True)
class TemplateSection:
    """A heading and the text below it. The text above the first heading is a section without a heading."""

    heading: str = ""
    text: str = ""

    def append(self, paragraph: str) -> None:
        """Add a paragraph at the end."""
        self.text = f"{self.text.strip()}\n\n{paragraph}"


async def read_template(git: Git, commit: str) -> str:
    """Return the template in a commit, or ''. A folder of templates must have a default, or only one."""
    folders = [folder + below for folder in FOLDERS for below in ("", f"{NAME}/", f"{NAME.upper()}/")]
    paths = [folder or "." for folder in folders]
    listing = await git.run("ls-tree", "-z", "--full-tree", commit, "--", *paths, bytes_max=LISTING_BYTES_MAX)
    blobs = {}
    for entry in listing.split("\0")[:-1]:
        description, _, path = entry.partition("\t")
        if description.startswith("100"):  # a regular file
            blobs[path.lower()] = description.split()[2]
    candidates = [folder + name for name in FILE_NAMES for folder in FOLDERS]
    choices = [path for path in blobs if f"{NAME}/" in path and path.endswith(".md")]
    if len(choices) == 1:
        candidates += choices
    for path in candidates:
        if path in blobs:
            return to_utf8(await git.read_blob(blobs[path], TEMPLATE_BYTES_MAX))
    return ""


def fill_template(template: str, *, summary: str, check: str, closes: str, agent: str) -> str:
    """Return a pull request's body. `closes` is `Closes #N` or '', and `agent` a name such as `claude:haiku`."""
    template = _disclose_agent(_remove_advice(template), agent)
    has_placeholder = bool(ISSUE_PLACEHOLDER.search(template))
    template = ISSUE_PLACEHOLDER.sub(rf"\g<bullet>{closes}" if closes else "", template, count=1)
    top = TemplateSection()
    sections = [top, *_split_sections(template)]
    summary_section = next(filter(_is_for_summary, sections), top)
    summary_section.text = f"{summary}\n\n{summary_section.text.strip()}"
    if not has_placeholder:
        (_find_section(sections, ISSUE_HEADING) or summary_section).append(closes)
    (_find_section(sections, CHECK_HEADING) or summary_section).append(check)
    paragraphs = [text.strip() for section in sections for text in (section.heading, section.text)]
    return "\n\n".join(filter(None, paragraphs))


def _remove_advice(template: str) -> str:
    text = "\n".join(template.removeprefix("\ufeff").splitlines())
    for pattern in (FRONT_MATTER, ADVICE, EMPTY_LIST_ITEM):
        text = pattern.sub("", text)
    text = "\n".join(line.rstrip() for line in text.split("\n"))
    return re.sub(r"\n{3,}", "\n\n", text)


def _disclose_agent(template: str, agent: str) -> str:
    """Answer the questions about the use of AI. Leaving them open would deny it."""
    if not agent:
        return template
    program, _, model = agent.partition(":")
    answers = {"Agent:": program, "Model:": model}
    lines = []
    for line in AI_DISCLOSURE.sub("[x]", template).split("\n"):
        answer = answers.get(line.lstrip("-* "))
        lines.append(f"{line} {to_code(answer)}" if answer else line)
    return "\n".join(lines)


def _split_sections(template: str) -> list[TemplateSection]:
    sections = [TemplateSection()]
    is_in_fence = False
    underlined_heading = re.compile(r"^(\w.*)\n(?:={3,}|-{3,})$", re.MULTILINE)
    for line in underlined_heading.sub(r"## \1", template).split("\n"):
        is_in_fence ^= line.startswith("```")
        if HEADING.fullmatch(line) and not is_in_fence:
            sections.append(TemplateSection(line))
        else:
            sections[-1].text += f"{line}\n"
    return sections


def _is_for_summary(section: TemplateSection) -> bool:
    is_checklist = CHECKBOX.match(section.text.strip())
    if is_checklist or OTHER_QUESTION.search(section.heading):
        return False
    return bool(SUMMARY_HEADING.search(section.heading))


def _find_section(sections: list[TemplateSection], heading: re.Pattern[str]) -> TemplateSection | None:
    return next((section for section in sections if heading.search(section.heading)), None)
