"""Runs the examples of the page about commands of your own."""

from __future__ import annotations

import re
from pathlib import Path

from claudebench.testing import serve

ROOT = Path(__file__).parents[2]
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
LINES_MAX = 15
PAGE = "docs/how-to/own-handlers.md"


def blocks(path: str, holds: str) -> dict[str, str]:
    """Return the blocks of a document that hold a text, the first of each language."""
    found = BLOCK.findall((ROOT / path).read_text(encoding="utf-8"))
    return {language: text for language, text in reversed(found) if holds in text}


async def test_the_first_handler_runs(tmp_path: Path) -> None:
    """The first handler has at most fifteen lines and responds at the path shown there."""
    shown = blocks(PAGE, "standup")
    (tmp_path / "standup.py").write_text(shown["python"])
    curl = re.search(r"localhost:7420/w/\S+ config workspace\)(\S+) .* -d '(.*)'", shown["sh"])
    assert curl

    app = str(tmp_path / "standup.py")
    async with serve(tmp_path / "data", "--app", app) as server, server.client() as client:
        await client.call("system.register", instanceId="w", roles=[])
        await client.call("task.create", text="write the docs")
        await client.call("task.claim", instanceId="w")
        response = await client.post(curl[1], curl[2].encode())

    assert response.json == {"doing": {"write the docs": "w"}}
    assert len([line for line in shown["python"].splitlines() if line]) <= LINES_MAX
    assert "claudebench up --detach --app standup.py\n" in shown["sh"]


async def test_the_app_of_the_how_to_runs(tmp_path: Path) -> None:
    """Handler, store and script on the how-to page form a working app."""
    command = blocks(PAGE, '@handler("notes.add"')["python"]
    store = blocks(PAGE, "class Notes")["python"]
    package = tmp_path / "notes"
    (package / "scripts").mkdir(parents=True)
    (package / "__init__.py").touch()
    (package / "scripts" / "add.lua").write_text(blocks(PAGE, "-- add:")["lua"])
    (package / "handlers.py").write_text(
        "import msgspec\nfrom claudebench import *\n\n"
        "class Add(msgspec.Struct, forbid_unknown_fields=True):\n    text: str\n\n"
        f"class Added(msgspec.Struct):\n    number: int\n\n{store}\n{command}"
    )

    app = str(package / "handlers.py")
    async with serve(tmp_path / "data", "--app", app) as server, server.client() as client:
        assert await client.call("notes.add", text="hello") == {"number": 1}
        assert (await client.call("event.list"))["events"][0]["type"] == "x.notes.added"
