"""The README is short, its commands run, and each of its sentences has a row in `readme_claims.md`."""

from __future__ import annotations

import re
from pathlib import Path

from tests.docs.newcomer import start_newcomer, write

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text(encoding="utf-8")
CLAIMS = Path(__file__).with_name("readme_claims.md").read_text(encoding="utf-8")
LINES_MAX = 120
COLUMNS_MAX = 120
PICTURE_BYTES_MAX = 200_000
BLOCK = re.compile(r"^```\w+\n(.*?)^```$", re.MULTILINE | re.DOTALL)
WITHOUT_TEST = ("no claim", "a lack", "survey")
SCRIPT = {
    "Explain in README.md": [[write("README.md", "Type make test."), "Explained."]],
    "Add a licence": [[write("LICENSE", "MIT"), "Added."]],
}


def find_sentences(page: str) -> list[str]:
    """Return the sentences, table rows and comments of a page, without its headings and markup."""
    text = BLOCK.sub(lambda block: "\n\n".join(re.findall(r"# (.*)", block[1])), page)
    text = re.sub(r"^#.*|^\|.*\n\|-.*|^- |\*", "", text, flags=re.MULTILINE)
    text = re.sub(r"!?\[([^]]*)\]\([^)]*\)", r"\1", text)
    text = re.sub(r"^\| (.*) \|$", lambda row: f"\n{row[1].replace(' | ', '; ')}\n", text, flags=re.MULTILINE)
    return [" ".join(each.split()) for each in re.split(r"\n\n|(?<=\.)\s", text) if each.strip()]


def test_the_readme_is_short() -> None:
    """It has few lines of ordinary length, and two small pictures."""
    lines = README.splitlines()
    sizes = [(ROOT / path).stat().st_size for path in re.findall(r"!\[.*\]\((.*)\)", README)]

    assert len(lines) <= LINES_MAX
    assert [line for line in lines if len(line) > COLUMNS_MAX] == []
    assert [size < PICTURE_BYTES_MAX for size in sizes] == [True, True]


def test_each_sentence_has_its_test() -> None:
    """The table has exactly the sentences of the README, and each has tests that exist, or a reason for having none."""
    rows = re.findall(r"^\| (.*) \| (.*) \|$", CLAIMS, re.MULTILINE)[1:]

    assert [sentence for sentence, _ in rows] == find_sentences(README)
    for sentence, evidence in rows:
        tests = re.findall(r"`(tests/\S+)::(\S+)`", evidence)
        assert tests or evidence in WITHOUT_TEST, sentence
        for path, name in tests:
            assert f"def {name}(" in (ROOT / path).read_text(encoding="utf-8"), f"{path} has no {name}"


async def test_the_first_five_minutes(tmp_path: Path) -> None:
    """The commands merge a task into the user's branch, and those in the table of next steps succeed."""
    commands = [line for line in "".join(BLOCK.findall(README)).splitlines() if line.startswith("claudebench ")]
    next_steps = re.findall(r"\| `(claudebench (?!open).*)` \|", README)
    repository = f"git init -q shop; cd shop; {write('todo.md', '- Add a licence')}; git add .; git commit -qm Begin"
    async with start_newcomer(tmp_path / "ada", SCRIPT) as ada:
        code, printed = await ada.type("\n".join((repository, *commands, *next_steps)), tmp_path / "ada")

    assert code == 0, printed
    assert (tmp_path / "ada/shop/README.md").read_text() == "Type make test.\n"
    for text in ("+Type make test.", "t-2   landed", "nothing to undo", "2 M tokens for each task", "decision: deny"):
        assert text in printed
