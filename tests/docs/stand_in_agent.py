"""Stands in for `claude` or `codex`: `python -I -S stand_in_agent.py AGENT HOOK_COMMAND [PROMPT]`.

It has no model. `~/script.json` has the runs for each text that a prompt can contain: the first run of a
task takes the first entry, the second run the next one. A run is a list of shell commands, and then the report. Each
command is sent to the real hook with an invented usage, and runs when the guard allows it.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path
from uuid import uuid4

AGENT, HOOK, *ARGUMENTS = sys.argv[1:]
MODEL = {"claude-code": "claude-sonnet-4-5", "codex": "gpt-5"}[AGENT]
SESSION = str(uuid4())


def send(event: str, **fields: object) -> str:
    """Send a hook event, and return the reply."""
    body = json.dumps({"hook_event_name": event, "session_id": SESSION, "cwd": str(Path.cwd()), **fields})
    written = re.findall(r"http://[\d.:]+", (Path.home() / ".claude" / "settings.json").read_text())  # by `init`
    url = os.environ.get("CLAUDEBENCH_URL") or written[0]
    hook = (sys.executable, "-I", "-S", HOOK, "--agent", AGENT, "--url", url, "--wait", "60")
    return subprocess.run(hook, input=body, stdout=subprocess.PIPE, text=True, check=True).stdout


def call(command: str) -> None:
    """Make a request to the model that costs some cents, and run the command of its reply."""
    tokens = {"input": 900, "cacheRead": 52_000, "output": 40 * len(command), "microdollars": 900 * len(command)}
    request = {"id": uuid4().hex, "atMs": int(time.time() * 1000), "model": MODEL, **tokens}
    fields = {"tool_name": "Bash", "tool_input": {"command": command}, "tool_use_id": uuid4().hex}
    while '"deny"' in send("PreToolUse", **fields, claudebench_usage={"requests": [request]}):
        time.sleep(1)  # a busy server can deny a call; at a budget, the worker ends this program
    subprocess.run(("sh", "-ec", command), stdout=sys.stderr, check=True)
    send("PostToolUse", **fields, tool_response="")


def report(answer: str) -> None:
    """Report an answer that ends with a question mark as a question, and any other as the commit message."""
    outcome = ("question", answer) if answer.endswith("?") else ("completed", "--commit-message", answer)
    subprocess.run(("claudebench", "task", "finish", *outcome), stdout=subprocess.DEVNULL, check=True)


def main() -> None:
    """Do the next run of the task in the prompt."""
    prompt = sys.stdin.read() if "CLAUDEBENCH_TASK" in os.environ else " ".join(ARGUMENTS)
    script = json.loads((Path.home() / "script.json").read_bytes())
    text = min((each for each in script if each in prompt), key=prompt.index)
    with (Path.home() / f".runs of {text}").open("a") as runs:
        *commands, answer = script[text][runs.tell()]
        runs.write(".")
    send("SessionStart", source="startup")
    send("UserPromptSubmit", prompt=text)
    for command in commands:
        call(command)
    if "CLAUDEBENCH_TASK" in os.environ:
        report(answer)
    send("Stop")
    send("SessionEnd")
    event = {"type": "item.completed", "item": {"type": "agent_message", "text": answer}}
    line = json.dumps(event if AGENT == "codex" else {"type": "result", "result": answer})
    sys.stdout.write(f"{line if 'CLAUDEBENCH_TASK' in os.environ else answer}\n")


if __name__ == "__main__" and ARGUMENTS == ["auth", "status"]:
    sys.stdout.write(json.dumps({"loggedIn": True, "authMethod": "claude.ai", "subscriptionType": "max"}))
elif __name__ == "__main__" and ARGUMENTS != ["--version"]:
    main()
