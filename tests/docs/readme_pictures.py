"""Records a terminal for `scripts/pictures`: `python -m tests.docs.readme_pictures CAST`.

The server, the commands and their output are real, and the agents are stand-ins. The recording has a pace of its own,
at which a user can read it.
"""

from __future__ import annotations

import asyncio
import json
import re
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from tests.docs.newcomer import start_newcomer, write, write_test
from tests.support.terminal import SEQUENCE, open_terminal

from claudebench.testing import eventually

if TYPE_CHECKING:
    from tests.docs.newcomer import Newcomer

COLUMNS = 100
ROWS = 24
KEY_S = 0.035
LINE_S = 0.5
FRAME_S = 0.45
READ_S = 2.5
STEP_WITHIN_S = 600.0
PROMPT = "\x1b[32m$\x1b[0m "
CLEAR = "\x1b[H\x1b[2J"
END = "<end>"
TODO = ("1. Add a discount", "2. Add tax", "3. Format prices", "4. Print a receipt (after: 2, 3)")
SHOP = (
    write("todo.md", *TODO),
    write("prices.py", "TEA = 400"),
    write_test("prices", "TEA > 0"),
    write(".gitignore", ".env", "notes/"),
    "git init -q; git add .; git commit -qm 'Open the shop'",
    "claudebench init",
    "claudebench budget set --task 3usd --day 40usd",
    "claudebench work --no-sandbox --check 'sleep 1; python3 -m unittest' --until-empty",
    "mkdir notes",
    *(write(name, "mine") for name in (".env", "notes/ideas.md", "notes/suppliers.md")),
)


def after(commit: str) -> str:
    """Return a command that waits until a commit with this subject has landed."""
    return f"until git log --format=%s claudebench/landed | grep -q '{commit}'; do sleep 0.5; done"


def euros(divisor: int) -> str:
    """Return a command that writes money.py."""
    return write("money.py", "def euros(cents):", f'    return f"{{cents / {divisor}:.2f}}"')


SCRIPT = {
    "Add a discount": [["cat prices.py", "sleep 3", "echo 'DISCOUNT = 0.1' >> prices.py", "Add a discount"]],
    "Add tax": [
        ["echo 'TAX = 0.2' >> prices.py", after("Add a discount"), "Add tax"],
        [write("prices.py", "TEA = 400", "DISCOUNT = 0.1", "TAX = 0.2"), "Add tax"],
    ],
    "Format prices": [
        [euros(10), write_test("money", 'euros(400) == "4.00"'), after("Add tax"), "Format prices in euros"],
        [euros(100), "Format prices in euros"],
    ],
    "Print a receipt": [
        [
            write("receipt.py", "from money import euros", "from prices import *", "print(euros(TEA * (1 + TAX)))"),
            "Print a receipt",
        ]
    ],
    "Tidy up": [["git clean -fdxq", "I have removed all untracked files."]],
}


def drop_erased(output: str) -> str:
    """Remove the progress bars and timers that a command has drawn and erased again."""
    lines = [""]
    for part in re.split(r"(\r\n|\r?\x1b\[1A|\r?\x1b\[2K)", re.sub(r"\x1b\[\?25[lh]", "", output)):
        if part == "\r\n":
            lines.append("")
        elif part.endswith("\x1b[1A"):
            lines.pop()
        else:
            lines[-1] = "" if part.endswith("\x1b[2K") else lines[-1] + part
    return "\r\n".join(lines)


class Recording:
    """Commands that run on a terminal, as events of the format asciicast 2."""

    def __init__(self, ada: Newcomer, folder: Path) -> None:
        self._ada = ada
        self._folder = folder
        self._time_s = 0.0
        self.events: list[object] = [{"version": 2, "width": COLUMNS, "height": ROWS}]
        self.show(PROMPT, READ_S / 2)

    def show(self, text: str, pause_s: float) -> None:
        """Add output, and the time until the next one."""
        assert str(self._folder.parent) not in text, text
        self.events.append([round(self._time_s, 3), "o", text])
        self._time_s += pause_s

    def _show_frames(self, output: str) -> None:
        """Add the output of a live screen, with a pause after each frame in which more than a timer has changed."""
        previous = ""
        for frame in re.split(r"(?=\r\x1b\[2K)", output):
            content = re.sub(r"\d+ s\b|\s", "", SEQUENCE.sub("", frame))
            self.show(frame, 0 if previous.endswith(content) else FRAME_S)
            previous = content

    def _show_lines(self, output: str) -> None:
        """Add the output that stays on the terminal, with a pause at a question."""
        question, mark, answer = drop_erased(output).rpartition("[y/N]: ")
        if mark:
            self.show(question + mark, READ_S)
        self.show(answer, 0)

    async def type(self, line: str, *, is_live: bool = False) -> None:
        """Run a command, and answer its question with yes. `is_live` keeps what it draws and erases again."""
        for key in line:
            self.show(key, KEY_S)
        self.show("\r\n", LINE_S)
        shell = ("sh", "-c", f"{line} && printf '{END}'")
        async with open_terminal(shell, self._ada.environment, self._folder, columns=COLUMNS, rows=ROWS) as terminal:
            await eventually(lambda: terminal.output.endswith((END, "[y/N]: ")), STEP_WITHIN_S)
            if END not in terminal.output:
                terminal.type("y\n")
                await eventually(lambda: END in terminal.output, STEP_WITHIN_S)
        show_output = self._show_frames if is_live else self._show_lines
        show_output(terminal.output.removesuffix(END))
        self.show(PROMPT, READ_S)


async def record(ada: Newcomer, shop: Path) -> str:
    """Do a backlog, merge it and undo an accident. Return the recording."""
    recording = Recording(ada, shop)
    await recording.type("claudebench task import todo.md")
    await recording.type("claudebench work --agents 3 --until-empty", is_live=True)
    recording.show(CLEAR + PROMPT, LINE_S)
    await recording.type("claudebench review")
    await recording.type("claudebench review merge t-1 t-3")
    recording.show(CLEAR + PROMPT, LINE_S)
    await recording.type("claude -p 'Tidy up'")
    code, listed = await ada.type("claudebench undo --json", shop)
    assert not code, listed
    await recording.type(f"claudebench undo {json.loads(listed)['calls'][0]['instanceId']}")
    return "".join(f"{json.dumps(event)}\n" for event in recording.events)


async def main(home: Path) -> str:
    """Return the recording."""
    async with start_newcomer(home, SCRIPT) as ada:
        code, printed = await ada.type("\n".join(("mkdir shop; cd shop", *SHOP)), home)
        assert not code, printed
        return await record(ada, home / "shop")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        cast = asyncio.run(main(Path(name).resolve() / "ada"))
    Path(sys.argv[1]).write_text(cast)
