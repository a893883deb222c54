"""Runs the examples of the README and of the page about commands of your own."""

from __future__ import annotations

import asyncio
import os
import re
import sys
from pathlib import Path

from tests.support.stores import python_path

from claudebench.testing import serve

ROOT = Path(__file__).parents[2]
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
LINES_MAX = 15
TAIL = "claudebench event tail"
ENQUEUE = 'python -c "from tasks'
START_SERVER = ("uv tool ", "--app standup.py")
"""Text of the blocks that start a server; they are not run here."""
TIMEOUT_S = 240.0
FAKE_DNS = """
import socket
real = socket.getaddrinfo
socket.getaddrinfo = lambda host, *rest, **named: real("127.0.0.1" if host == "example.com" else host, *rest, **named)
"""


def blocks(path: str, holds: str) -> dict[str, str]:
    """Return the blocks of a document that hold a text, the first of each language."""
    found = BLOCK.findall((ROOT / path).read_text(encoding="utf-8"))
    return {language: text for language, text in reversed(found) if holds in text}


def environment(folder: Path) -> dict[str, str]:
    """Return an environment in which modules of a folder can be imported."""
    return python_path(folder, ROOT / "src")


async def test_the_shell_lines_of_the_readme_run(tmp_path: Path) -> None:
    """Every line works as printed, in a repository; `event tail` runs in the background."""
    shown = [text for language, text in BLOCK.findall((ROOT / "README.md").read_text()) if language == "sh"]
    script = "".join(text for text in shown if not any(each in text for each in START_SERVER))
    assert f"\n{TAIL}\n" in script
    script = script.replace(f"\n{TAIL}\n", f"\n{TAIL} --after 0-0 > tail.txt &\n")
    script = script.replace(ENQUEUE, f"python tasks.py &\n{ENQUEUE}")
    (tmp_path / "tasks.py").write_text(blocks("README.md", "Worker(")["python"])
    setup, wait_for_tail = (
        "set -eu; git init -q; trap 'kill $(jobs -p)' EXIT",
        "until grep -q webhook.added tail.txt; do sleep 0.1; done",
    )

    data = tmp_path / ".local" / "share" / "claudebench"
    data.parent.mkdir(parents=True)
    (tmp_path / "sitecustomize.py").write_text(FAKE_DNS)
    async with serve(data, "--webhook-allowed-hosts", "127.0.0.1", env=environment(tmp_path), fresh=True) as server:
        (tmp_path / ".curlrc").write_text(f'connect-to = "localhost:7420:127.0.0.1:{server.port}"\n')
        env = {name: value for name, value in os.environ.items() if not name.startswith(("CLAUDEBENCH_", "XDG_"))}
        env |= {"HOME": str(tmp_path), "CLAUDEBENCH_URL": server.url, **environment(tmp_path)}
        env["PATH"] = f"{Path(sys.executable).parent}:{env['PATH']}"
        async with asyncio.timeout(TIMEOUT_S):
            shell = await asyncio.create_subprocess_exec(
                *("bash", "-c", f"{setup}\n{script}{wait_for_tail}"), cwd=tmp_path, env=env,
                stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
            )  # fmt: skip
            output = (await shell.communicate())[0].decode()

    assert shell.returncode == 0, output
    assert '"error":{"code"' not in output
    assert "resized to 640 pixels" in output
    assert '"status":"completed"' in output


async def test_the_handler_of_the_readme_runs(tmp_path: Path) -> None:
    """The handler in the README has at most fifteen lines and responds at the path shown there."""
    shown = blocks("README.md", "standup")
    (tmp_path / "standup.py").write_text(shown["python"])
    curl = re.search(r"localhost:7420/w/\S+ workspace\)(\S+) .* -d '(.*)'", shown["sh"])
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
    path = "docs/how-to/own-handlers.md"
    command, store = blocks(path, "@handler(")["python"], blocks(path, "class Notes")["python"]
    package = tmp_path / "notes"
    (package / "scripts").mkdir(parents=True)
    (package / "__init__.py").touch()
    (package / "scripts" / "add.lua").write_text(blocks(path, "-- add:")["lua"])
    (package / "handlers.py").write_text(
        "import msgspec\nfrom claudebench import *\n\n"
        "class Add(msgspec.Struct, forbid_unknown_fields=True):\n    text: str\n\n"
        f"class Added(msgspec.Struct):\n    number: int\n\n{store}\n{command}"
    )

    app = str(package / "handlers.py")
    async with serve(tmp_path / "data", "--app", app) as server, server.client() as client:
        assert await client.call("notes.add", text="hello") == {"number": 1}
        assert (await client.call("event.list"))["events"][0]["type"] == "x.notes.added"
