"""The calls with which the user's own agent acts for the user: it starts or stops a run, or passes on an answer.

The user approves each one, and reads all of it. They are recognised here and not by a rule, because a rules file can
make exceptions from a rule. The rule `start-run` denies every other form of `claudebench work`.
"""

from __future__ import annotations

import re
from collections import OrderedDict, deque
from posixpath import normpath
from typing import TYPE_CHECKING

from claudebench.agents.guard.call_summary import NOTE_FIELDS
from claudebench.agents.guard.facts.tools import FOLDER_FIELDS, folder_of, kind_of
from claudebench.agents.guard.model import PASS_ANSWER, START_RUN, Decision

if TYPE_CHECKING:
    from claudebench.agents.guard.model import ToolCall

ANSWER_MAX = 1_000  # characters, which fit into an agent's dialog
SESSIONS_MAX = 1_000
ANSWERS_MAX = 20  # of one session
STOP_LINE = "claudebench work --stop"
# No character here means anything to a shell, so the line is exactly what runs.
_START_LINE = re.compile(
    r"claudebench work( (--agents[ =]\d{1,3}|--agent[ =]\w[\w.:/-]{0,99}|--budget[ =]\d[\w.]{0,19}|--until-empty"
    r"|--detach)){1,12}",
    re.ASCII,
)
_TASK_ID = re.compile(r"t-[0-9]{1,14}")
# Any other parameter, such as `env` or `shell`, could change what the line runs.
_SHELL_FIELDS = NOTE_FIELDS | {
    "command", *FOLDER_FIELDS, "dangerouslyDisableSandbox", "is_background", "initial_wait", "mode", "shellId",
}  # fmt: skip
UNREADABLE_ANSWER = f"give the task's `id`, and as `text` at most {ANSWER_MAX} printable characters on one line."


def decide_delegation(call: ToolCall) -> Decision | None:
    """Return the question about a call that acts for the user, or None for any other call."""
    if is_answer_tool(call.tool):
        return _ask_about_answer(call.params)
    line = _read_plain_line(call)
    place = f" in {call.cwd}" if call.cwd else ""
    if line == STOP_LINE:
        return Decision("ask", f"This stops the run{place}: {line}", START_RUN, severity="high")
    # With an option given twice, the user might read the value that does not count.
    if _START_LINE.fullmatch(line) and line.count("--budget") == 1 and line.count("--agents") <= 1:
        reason = f"This starts agents that do the tasks{place} unattended, at your cost: {line}"
        return Decision("ask", reason, START_RUN, severity="high")
    return None


def is_answer_tool(tool: str) -> bool:
    """Return whether this is `answer_task`. Each client joins the server's name to the tool's in its own way."""
    return tool.endswith("answer_task") and "claudebench" in tool


def _ask_about_answer(params: object) -> Decision:
    fields = params if isinstance(params, dict) else {}
    task_id = fields.get("id")
    text = fields.get("text")
    is_task = isinstance(task_id, str) and _TASK_ID.fullmatch(task_id)
    if not (is_task and isinstance(text, str) and 0 < len(text) <= ANSWER_MAX and text.isprintable()):
        return Decision("deny", UNREADABLE_ANSWER, PASS_ANSWER, severity="high")
    return Decision(
        "ask", f'This answers the question of {task_id} in your name: "{text}"', PASS_ANSWER, severity="high"
    )


def _read_plain_line(call: ToolCall) -> str:
    """Return the command line of the agent's own shell tool, if it runs in the session's folder. Otherwise ''."""
    params = call.params
    line = params.get("command") if isinstance(params, dict) else None
    if not (isinstance(params, dict) and isinstance(line, str) and line.startswith("claudebench work ")):
        return ""
    is_own_shell = kind_of(call.tool) == "shell" and not call.tool.startswith("mcp__")
    is_here = normpath(folder_of(call) or ".") == normpath(call.cwd or ".")
    return line if is_own_shell and is_here and params.keys() <= _SHELL_FIELDS else ""


class ShownAnswers:
    """The answers that may be passed on, because a hook has just shown them to the user.

    No client reports the choice in its dialog, but it runs the tool only after a yes. After a no, the agent would need
    another tool call to send the answer itself, so any such call withdraws the session's answers.
    """

    def __init__(self) -> None:
        self._by_session: OrderedDict[tuple[str, str], deque[object]] = OrderedDict()

    def note_call(self, workspace: str, instance: str, call: ToolCall, *, is_shown: bool) -> None:
        """Keep the answer in a call if it `is_shown`, and otherwise withdraw the answers of the session."""
        key = _session_key(workspace, instance)
        answers = self._by_session.pop(key, None)
        if not is_shown:
            return
        answers = answers or deque(maxlen=ANSWERS_MAX)
        answers.append(call.params)
        self._by_session[key] = answers
        if len(self._by_session) > SESSIONS_MAX:
            self._by_session.popitem(last=False)

    def take(self, workspace: str, instance: str, task_id: str, text: str) -> bool:
        """Return whether exactly this answer was shown, and use it up."""
        answers = self._by_session.get(_session_key(workspace, instance), deque())
        answer = {"id": task_id, "text": text}
        if answer not in answers:
            return False
        answers.remove(answer)
        return True


def _session_key(workspace: str, instance: str) -> tuple[str, str]:
    return workspace, instance.partition(".")[0]  # a subagent shares its session's MCP server
