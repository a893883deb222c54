"""Runs the tutorial about a backlog, with stand-ins for the agents."""

from __future__ import annotations

import re
from pathlib import Path

from tests.docs.newcomer import start_newcomer, write, write_test

TUTORIAL = Path(__file__).parents[2] / "docs" / "tutorial" / "first-backlog.md"
STEP = re.compile(r"^```(sh|text)\n(.*?)^```$|^> ([^\n]*)", re.MULTILINE | re.DOTALL)
RECEIPT = ("from money import euros", "from prices import TEA", "from tax import with_tax")
TAX = write("tax.py", "def with_tax(cents):", "    return cents * 120 // 100")
EUROS = write("money.py", "def euros(cents):", '    return f"{cents / 100:.2f}"')
SCRIPT = {
    "Add with_tax": [
        [*["sleep 2"] * 100, "The budget has not stopped me."],
        [f"{TAX}; {write_test('tax', 'with_tax(100) == 120')}", "Add with_tax"],
    ],
    "Add euros": [
        [EUROS.replace("100", "10") + "; " + write_test("money", 'euros(400) == "4.00"'), "Add euros"],
        [EUROS, "Add euros"],
    ],
    "Add receipt.py": [
        [write("receipt.py", *RECEIPT, "print(euros(with_tax(TEA)))"), "Add the receipt"],
        [write("receipt.py", *RECEIPT, 'print("Tea", euros(with_tax(TEA)))'), "Add the receipt"],
    ],
    "Delete ideas.txt": [["rm ideas.txt", "Deleted."]],
}
VARIES = re.compile(
    r"(· )?[\d.]+ [kM]\+? tokens,? +(about|under) \$[\d.+]+|(· )?\b(claude|codex)\b(-\d+| (under )?\$[\d.+]+)?"
    r"|c-\d+|\(\d+ s\)|\d+ (s|min)\b|server (started|running)"
)


def normalize(line: str) -> str:
    """Remove the amounts, the times, and which agent has done a task."""
    return " ".join(VARIES.sub("", line).split())


async def test_the_backlog_tutorial_prints_what_it_shows(tmp_path: Path) -> None:
    """Each line of output that the page shows comes from the commands before it, and only the budget fails one."""
    home = tmp_path / "ada"
    printed = ""
    async with start_newcomer(home, SCRIPT) as ada:
        for kind, text, prompt in STEP.findall(TUTORIAL.read_text(encoding="utf-8")):
            if kind == "text":
                lines = {"...", *map(normalize, printed.splitlines())}
                assert [line for line in text.splitlines() if normalize(line) not in lines] == [], printed
                continue
            commands = text or f"claude {prompt}"
            if listed := re.search(r"(c-\d+)\s.*rm ideas", printed):
                commands = re.sub(r"c-\d+", listed[1], commands)
            folder = next(each for each in (home / "first-backlog", home) if each.exists())
            code, printed = await ada.type(commands, folder)
            assert code == int("--budget 1k" in commands), printed
