"""The agent of the demo and of drills: `python -I -S scripted_agent.py FOLDER`, run by `claudebench work`.

It has no model. `FOLDER/script.json` has an `AgentScript` for the text of each task. Each run is recorded in
`FOLDER/journal`, outside of the repository, so that lost work is noticed. It imports only the standard library.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

HOOK = Path(__file__).parents[1] / "agents" / "programs" / "hook_command.py"
MARKERS = re.compile(r"^(<{7}|={7}|>{7}).*\n", re.MULTILINE)
RUN = "<run>"
"""In the text for a file, this is replaced by a name that no other run has."""


class AgentScript(NamedTuple):
    """What the agent does for one task. It resolves a conflict by keeping both sides.

    Args:
        files: the text that it appends to each file, unless the file has it.
        summary: its last message, which becomes the commit message.
        first_summary: replaces `summary` until a commit hook has refused the change.
        repair: the text that it replaces after a failed check, and the replacement.
        revised_files: replaces `files` once the task has a comment, such as the reason for a rejection.
        commits: whether it commits its work.
        command: a command that it sends to the hook of Claude Code. It is never run.
        waits: whether it ends only when the file `FOLDER/ID` exists.
    """

    files: dict[str, str]
    summary: str
    first_summary: str = ""
    repair: tuple[str, str] = ("", "")
    revised_files: dict[str, str] | None = None
    commits: bool = False
    command: str = ""
    waits: bool = False


def main(folder: Path) -> None:
    """Do the task on standard input as its script prescribes, and record the run in the journal."""
    task = json.load(sys.stdin)
    run = os.urandom(8).hex()
    scripts = json.loads((folder / "script.json").read_bytes())
    script = AgentScript(*scripts[task["text"]])
    feedback = task.get("feedback", {}).get("kind", "")
    is_revision = bool(task.get("comments"))
    files = script.revised_files if is_revision and script.revised_files else script.files
    written = {}
    for name, text in files.items():
        path = Path(name)
        addition = text.replace(RUN, run)
        repaired = text.replace(*script.repair)
        content = path.read_text() if path.exists() else ""
        if feedback == "conflict":
            content = MARKERS.sub("", content)
        elif feedback == "check failed":
            content = content.replace(text, repaired)
        if addition not in content and repaired not in content:
            content += addition
            written[name] = addition
        (folder / run).write_text(content)
        (folder / run).replace(path)  # a kill must not leave an empty file
    record = {"id": task["id"], "run": run, "written": written, "feedback": feedback, "task": task}
    with (folder / "journal").open("a") as journal:
        journal.write(
            json.dumps({**record, "is_revision": is_revision, "hook": _send_to_hook(script.command, run)}) + "\n"
        )
    if script.commits:
        subprocess.run("git add -A && git commit -qm wip", shell=True, check=False)  # noqa: S602, S607
    while script.waits and not (folder / task["id"]).exists():
        time.sleep(0.02)
    summary = script.first_summary if script.first_summary and feedback in {"", "rejected"} else script.summary
    sys.stdout.write(f"{summary}\n")


def _send_to_hook(command: str, session: str) -> dict[str, str]:
    """Send a shell command to the guard as Claude Code would, and return the hook's decision."""
    if not command:
        return {}
    call = {"hook_event_name": "PreToolUse", "tool_name": "Bash", "tool_input": {"command": command}}
    event = json.dumps({**call, "session_id": session, "cwd": str(Path.cwd())}).encode()
    hook = [sys.executable, "-I", "-S", str(HOOK), "--agent", "claude-code", "--url", os.environ["CLAUDEBENCH_URL"]]
    return dict(json.loads(subprocess.check_output(hook, input=event)).get("hookSpecificOutput", {}))  # noqa: S603


if __name__ == "__main__":
    main(Path(sys.argv[1]))
