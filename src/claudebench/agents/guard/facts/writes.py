"""Determines whether a call only reads, or else where it may change files. An unknown program counts as writing."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from claudebench.agents.guard.facts.changed_files import FILES_MAX, runs_here
from claudebench.agents.guard.facts.expected_writes import find_expected_writes, is_formatter
from claudebench.agents.guard.facts.tools import words_in_tool_name
from claudebench.agents.guard.model import CallWrites
from claudebench.base.shell.model import has_unknown

if TYPE_CHECKING:
    from claudebench.agents.guard.facts.changed_files import ChangedFiles
    from claudebench.agents.guard.paths.call_paths import PathClassifier
    from claudebench.base.shell import ShellCommand, ShellScript

DIRECTORIES_MAX = 8
GLOB_CHARACTERS_MAX = 1_024
_DEVICE = re.compile("/dev/(?!shm)")
# A wrapper such as `xargs` counts as read-only, because the parser lists the command that it runs separately.
_READING = frozenset({
    "", ":", "[", "basename", "break", "cat", "cd", "cmp", "column", "comm", "command", "continue", "cut", "date", "df",
    "diff", "dirname", "du", "echo", "egrep", "env", "exit", "export", "false", "file", "grep", "head", "id", "jq",
    "ls", "lsof", "nl", "od", "pgrep", "printenv", "printf", "ps", "pwd", "read", "readlink", "realpath", "rg", "seq",
    "set", "sha256sum", "sleep", "ssh", "stat", "tail", "test", "timeout", "tr", "true", "type", "uname", "wc", "which",
    "whoami", "xargs",
})  # fmt: skip
# Programs that only read if their arguments match. In the matched text, each argument is followed by a space.
_READING_ARGUMENTS = {
    "awk": r"(?!.*([>|]|system|(^| )-[-fiE]))",
    "curl": r"(?!(.* )?(-\w*[oOcDK]|--(output|remote-name|cookie-jar|dump-header|config|trace|stderr)))",
    "docker": r"(compose )?(ps|logs|images|inspect) ",  # a container can write through a mount
    "find": r"(?!.*-(delete|fprint|fls))",
    "gh": r"api |search |\w+ (view|list|diff|checks|status|watch|comment) ",
    "git": r"(?!.*--output)(-C \S+ |--no-pager )*((status|diff|log|show|blame|grep|shortlog|describe|cat-file|rev-parse"
    r"|rev-list|merge-base|check-ignore|for-each-ref|ls-\w+|(stash|worktree) (list|show)|remote get-url|config --get) "
    r"|(branch|tag|remote|reflog) ((-[arvl]+|--(list|all|show-current|sort=\S+)) )*$)",
    "kubectl": r"(-\S+ [^-]\S* )*(get|describe|logs) ",
    "sed": r"(?!(.* )?(-\w*[iIf]|--[if]))(?!.*(?<![A-Za-z_.-])[gp]*[wWe]\s)",
    "sort": r"(?!(.* )?(-\w*o|--o))",
    "uniq": r"(-\S+ )*$",
} | dict.fromkeys(("bash", "sh", "zsh"), r"-l?c ")
_READS_WITH = {program: re.compile(pattern, re.DOTALL).match for program, pattern in _READING_ARGUMENTS.items()}
_READING_VERBS = frozenset({"get", "list", "read", "search", "find", "view", "show", "describe", "status"})
_WRITING_WORDS = frozenset({
    "and", "or", "set", "add", "create", "update", "write", "edit", "replace", "rename", "delete", "remove", "execute",
})  # fmt: skip
_PLAIN_DISCARD = re.compile(
    r"git (-C \S+ )?(reset( -q| --hard| HEAD)+|(clean|checkout|restore)( -[dfqxX]+| --| :/| [^-: ][^ ]*)+)"
)


def is_plain_discard(command: ShellCommand) -> bool:
    """Whether a git command does nothing but discard files that are known before it runs."""
    text = " ".join(command.words)
    is_direct = {*command.wrappers} <= {"bash", "sh", "zsh"} and not command.assignments
    return is_direct and not has_unknown(text + command.directory) and bool(_PLAIN_DISCARD.fullmatch(text))


def only_reads(command: ShellCommand) -> bool:
    """Whether a program changes no file. Its redirections, and the commands that it runs, are not considered."""
    name = command.words[0].removeprefix("/usr").removeprefix("/bin/") if command.words else ""  # not `scripts/test`
    if name in _READS_WITH:
        arguments = " ".join((*command.words[1:], ""))
        return bool(_READS_WITH[name](arguments))
    return name in _READING


def is_writing_mcp_tool(tool: str) -> bool:
    """Whether a tool belongs to another MCP server than ours, and its name does not show that it only reads."""
    if not tool.startswith("mcp__") or tool.startswith("mcp__claudebench__"):
        return False
    words = words_in_tool_name(tool.rpartition("__")[2])
    return _READING_VERBS.isdisjoint(words) or not _WRITING_WORDS.isdisjoint(words)


class PossibleWrites:
    """A collector of the files and directories in which a call may write. Dicts with None values are ordered sets."""

    def __init__(self, paths: PathClassifier) -> None:
        self._paths = paths
        self._files: dict[str, None] = {}
        self.directories: dict[str, None] = {}  # relative to the working directory
        self._runs_git = False
        self._written_globs: dict[str, None] = {}
        self._edited_globs: dict[str, None] = {}
        self._runs_formatter = False
        self._goes_on = False

    def add_script(self, script: ShellScript) -> None:
        """Add the directory of each command that may write on this machine, and note whether it is `git` or `gh`.

        For code or a directory that the parser could not determine, add "", the working directory.
        """
        if script.uncertain or script.unchecked:
            self.directories[""] = None
        self._goes_on |= script.has_background_job
        for command in script.commands:
            writes_file = False
            for redirect in command.redirects:
                if redirect.writes and not _DEVICE.match(redirect.target):
                    writes_file = True
            if (writes_file or not only_reads(command)) and "ssh" not in command.wrappers:
                directory = "" if has_unknown(command.directory) else command.directory
                self.directories[directory] = None
                self._runs_git |= command.program in ("git", "gh")
                self._add_expected(command)
            elif command.program == "find":  # it selects the files for the command after `-exec`
                self._add_expected(command)

    def _add_expected(self, command: ShellCommand) -> None:
        self._runs_formatter |= is_formatter(command)
        for word, can_create in find_expected_writes(command):
            globs = self._written_globs if can_create else self._edited_globs
            if len(globs) >= FILES_MAX or not runs_here(command):
                return
            glob = self._paths.absolute(word, command.directory)
            if glob.startswith("/") and len(glob) <= GLOB_CHARACTERS_MAX and not has_unknown(glob):
                globs[glob] = None

    def add_file(self, name: str) -> None:
        """Add a file that a tool writes."""
        self._files[self._paths.real(name)] = None

    def build(self, changed: ChangedFiles) -> CallWrites | None:
        """Return where the call may write, or None if it only reads.

        The paths in `changed` are included, because they can be in another checkout.
        """
        if not (self.directories or (self._files and changed.globs)):
            return CallWrites(tuple(self._files)) if self._files else None
        # The working directory ("") is included, because `cd .. && mv shop old` changes it from outside.
        places = [*self.directories, "", *changed.globs][:DIRECTORIES_MAX]
        cwd = self._paths.cwd or "."
        # Resolving links would keep the decision out of the cache.
        directories = {self._paths.absolute(place) if place else cwd: None for place in places}
        return CallWrites(
            tuple(self._files | changed.files),
            tuple(directories),
            self._runs_git,
            written_globs=tuple(self._written_globs),
            edited_globs=tuple(self._edited_globs),
            runs_formatter=self._runs_formatter,
            goes_on=self._goes_on,
        )
