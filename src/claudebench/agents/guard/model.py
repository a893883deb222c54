"""The input and the output of the guard: `ToolCall` and `Decision`."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Literal

import msgspec

if TYPE_CHECKING:
    from collections.abc import Iterator

Action = Literal["allow", "deny", "ask", "rewrite", "warn"]
DiscardedFiles = Literal["tracked", "untracked", "all"]
Verdict = Literal["allow", "deny", "ask", "rewrite"]
Severity = Literal["critical", "high", "medium", "low"]
FailMode = Literal["deny", "allow", "ask"]
Mode = Literal["standard", "strict", "watch"]
"""`strict` asks about commands that the guard cannot check. `watch` records decisions but does not enforce them."""

CONFINED = "own-worktree"  # the rule id of calls that would leave a `TaskWorktree`
UNCERTAIN = "unsure"  # the rule id reported when the parser cannot determine what a line runs
START_RUN = "start-run"
PASS_ANSWER = "pass-answer"  # noqa: S105 - a rule id
DELEGATIONS = (START_RUN, PASS_ANSWER)  # the rule ids of calls that act for the user
SEVERITIES: tuple[Severity, ...] = ("critical", "high", "medium", "low")
STRICTNESS: dict[Action, int] = {"deny": 4, "ask": 3, "rewrite": 2, "warn": 1, "allow": 0}
_BEFORE_ADVICE = re.compile(r"[a-z].*\.(?= [A-Z])", re.DOTALL)  # greedy: a reason can quote a full stop of the call


class TaskWorktree(msgspec.Struct, frozen=True):
    """The worktree of an agent of `claudebench work`. All paths are absolute, on the agent's machine."""

    path: str
    branch: str
    shared: tuple[str, ...]  # the user's checkouts, their git directory, and the folder of all worktrees
    home: str = ""
    repository: str = ""  # of the task's issue or pull request, such as `acme/shop`
    is_sandboxed: bool = False  # the agent cannot write the user's files
    lasting: tuple[str, ...] = ()  # where a sandbox's changes can outlast the task; empty if that is unknown
    temporary: str = ""  # without a sandbox, the folder that is deleted with the worktree
    is_scratch: bool = False  # the agent derives a project's check there, and no task waits for its questions


class WrittenScript(msgspec.Struct, frozen=True):
    """A file that an agent has written, and that may be a shell script."""

    path: str  # absolute, on the agent's machine
    text: str  # as far as the agent's calls show it
    original: str = ""  # its text before the agent's first change, if the server could read it
    outdated_version: str = ""  # the hash of the text on disk, while the write that replaces it may still be pending


class ToolCall(msgspec.Struct, frozen=True):
    """A tool call that has not run yet."""

    tool: str
    params: object  # a JSON value, as the agent sent it
    cwd: str | None = None
    home: str | None = None
    agent: str | None = None
    session_id: str | None = None
    instance_id: str | None = None
    root: str | None = None  # the root of the repository that contains `cwd`
    own_workspace: str = ""  # the session's workspace, as determined by the server
    own_instance: str = ""
    worktree: TaskWorktree | None = None  # to which the call is confined
    scripts: tuple[WrittenScript, ...] = ()  # written by earlier calls; empty unless this call may use one of them
    shares_files: bool = False  # the caller has the server's files and rights, so scripts may be read from disk

    @property
    def texts(self) -> list[str]:
        """All strings in the parameters, at any depth, without the keys of objects."""
        return list(_texts(self.params))

    def with_params(self, params: object) -> ToolCall:
        """Return a copy with other parameters."""
        return msgspec.structs.replace(self, params=params)


def _texts(value: object) -> Iterator[str]:
    """Yield every string in a JSON value at any depth, except for object keys."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, (dict, list)):
        children = value.values() if isinstance(value, dict) else value
        for child in children:
            yield from _texts(child)


class Decision(msgspec.Struct, frozen=True):
    """The decision on a tool call. The agent receives `reason` and `warnings`."""

    decision: Verdict
    reason: str | None = None
    rule_id: str | None = None
    modified: object | None = None  # all parameters of the call after a rewrite
    warnings: tuple[str, ...] = ()
    severity: Severity | None = None
    fail_mode: FailMode | None = None  # decides an allowed call that cannot be recorded; None: the default of its tool
    effects: SharedEffects | None = None
    command: str = ""  # the matched command, as quoted at the end of `reason`
    because: str = ""  # why the rule matched, for the user who answers an `ask`
    file_use: str = ""  # such as `changing /home/ada/.zshrc`, if nothing else causes an `ask`
    only_discards: bool = False  # nothing but discarded files causes an `ask`

    @property
    def allow(self) -> bool:
        """Whether the tool may run, with `modified` as its parameters after a rewrite."""
        return self.decision in ("allow", "rewrite")

    @property
    def consequence(self) -> str:
        """The reason as shown to the user: capitalised, and without the quoted command.

        A reason that begins in lower case also loses its last sentence, which is advice for the model.
        """
        reason = (self.reason or "").removesuffix(f" [{self.command}]")
        before_advice = _BEFORE_ADVICE.match(reason)
        text = before_advice[0] if before_advice else reason
        first_word = text.partition(" ")[0]
        if not first_word.isalpha():  # a name such as `claude-2` keeps its case
            return text
        return text[:1].upper() + text[1:]


class CallWrites(msgspec.Struct, frozen=True):
    """The places where a call may change files. Without `directories`, it changes only the `files`."""

    files: tuple[str, ...] = ()
    directories: tuple[str, ...] = ()  # in which its commands run, or globs that they change; links are not resolved
    runs_git: bool = False
    written_globs: tuple[str, ...] = ()  # the paths that it is known to create, change or delete
    edited_globs: tuple[str, ...] = ()  # the same, but only for paths that exist already
    runs_formatter: bool = False
    goes_on: bool = False  # it leaves a command running in the background


class SharedEffects(msgspec.Struct, frozen=True):
    """A call's changes that can affect other agents. All paths are absolute and without symbolic links."""

    files: tuple[str, ...] = ()  # it writes, moves or deletes them
    globs: tuple[str, ...] = ()  # of more paths that it changes, each with everything below it
    if_shared: Decision | None = None  # replaces a weaker decision if another agent works in the same checkout
    directories: tuple[str, ...] = ()  # `if_shared` is about the checkouts that contain these
    repository_wide: bool = False  # `if_shared` is about all worktrees of the repository
    discarded: tuple[tuple[str, DiscardedFiles], ...] = ()  # globs, each with the files that lose changes
    writes: CallWrites | None = None  # None if it only reads
    destroyed: tuple[tuple[str, str], ...] = ()  # `discarded` without stashes; the kind `ignored` is for `git clean -x`
    # The reasons that no longer apply once a snapshot exists. None if no rule about discards matched.
    discard_reasons: tuple[str, ...] | None = None
    written_scripts: tuple[WrittenScript, ...] = ()  # as they will be after the call
    script_versions: tuple[str, ...] = ()  # the name and hash of each `WrittenScript` that it runs
    script_questions: tuple[str, ...] = ()  # their commands that need approval, each with its line

    @property
    def concerns_others(self) -> bool:
        """Whether the call may affect other agents, so that their leases (claims on files) must be checked."""
        return bool(self.files or self.globs or self.if_shared or self.discarded)


ALLOW = Decision("allow")
