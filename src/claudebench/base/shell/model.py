"""The result of parsing a line: its simple commands, their redirections and the reasons for uncertainty."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum, auto
from typing import Literal

import msgspec
from msgspec.structs import force_setattr

UNKNOWN = "\0"  # replaces text in a word that is known only at run time and may be empty
UNKNOWN_NONEMPTY = "\x01"  # the same for text that is never empty

Language = Literal["bash", "powershell", "cmd", "applescript", "fish", "nushell"]
POWERSHELLS = frozenset({"pwsh", "pwsh.exe", "pwsh-preview", "powershell", "powershell.exe"})
CMD_SHELLS = frozenset({"cmd", "cmd.exe"})
UNANALYSED_SHELLS = POWERSHELLS | CMD_SHELLS | {"nu"}
UNANALYSED_CODE = "code for PowerShell, cmd or Nushell is not analysed"

IndexRange = tuple[int, int]  # commands[start:end] of a script
EMPTY_RANGE: IndexRange = (0, 0)
TextSpan = tuple[int, int]  # line[start:end]


def has_unknown(text: str) -> bool:
    """Whether a part of the text is known only at run time."""
    return UNKNOWN in text or UNKNOWN_NONEMPTY in text


def resolve_directory(directory: str, word: str) -> str:
    """Return the directory after `cd word` in `directory`. Both may be relative to an unknown directory."""
    if word.startswith(("/", "~", UNKNOWN, UNKNOWN_NONEMPTY)) or word[1:2] == ":" or not directory:
        return word
    return f"{directory}/{word}"


class Redirect(msgspec.Struct, frozen=True, gc=False):
    """A redirection to or from a file: `> out` has the operator `>` and the target `out`."""

    operator: str
    target: str

    @property
    def writes(self) -> bool:
        """Whether the shell opens the target for writing. `2>&1` and `>&-` only copy or close a descriptor."""
        return ">" in self.operator and not (self.operator == ">&" and self.target.strip("0123456789-") == "")


class ScriptLine(msgspec.Struct, frozen=True, gc=False):
    """The line of a script file that contains a command."""

    script: str  # the file's name
    number: int
    text: str


ScriptFinder = Callable[[str, str], list[tuple[str, str]]]
"""Takes a path and its directory, as in a `ShellCommand`. Returns the name and text of each script that it may mean."""


class ShellCommand(msgspec.Struct, frozen=True, gc=False):
    """A simple command after expansion.

    A word contains `UNKNOWN` or `UNKNOWN_NONEMPTY` where its text is known only at run time. Ranges are slices of
    `ShellScript.commands`.
    """

    words: tuple[str, ...]  # empty for assignments or redirections alone
    assignments: tuple[tuple[str, str], ...] = ()
    redirects: tuple[Redirect, ...] = ()
    wrappers: tuple[str, ...] = ()  # programs that run this command, outermost first: `sudo`, `bash`
    wrapper_spans: tuple[tuple[str, TextSpan | None], ...] = ()  # the same without shells; None in a nested script
    directory: str = ""  # working directory, relative to the line's directory; "" if unchanged
    stdin: str | None = None  # None if unknown
    has_certain_stdin: bool = True
    has_certain_words: bool = True  # False if the value of a variable in them is only likely
    upstream: IndexRange = EMPTY_RANGE  # commands before this one in its pipeline
    code_from: IndexRange = EMPTY_RANGE  # commands whose output this one runs as code
    substitutions: IndexRange = EMPTY_RANGE  # commands in its own substitutions
    value_sources: tuple[IndexRange, ...] = ()  # commands that printed the values of its variables
    recursive: bool = False  # a function that calls itself in the background
    unknown_variables: tuple[str, ...] = ()  # names of the variables in its words whose value the line does not show
    origin: ScriptLine | None = None  # None if the command is in the command line itself
    is_exempt: bool = False  # it is only context for the other commands, so no rule applies to it
    program: str = ""  # the first word without its directory; set by the class itself, since it is read very often

    def __post_init__(self) -> None:
        """Set `program`."""
        force_setattr(self, "program", self.words[0].rpartition("/")[2] if self.words else "")


class DoubtKind(Enum):
    """Why the commands of a line may be incomplete or wrong."""

    SYNTAX = auto()  # bash cannot parse it
    PARTIAL = auto()  # a limit has left commands unread
    UNKNOWN_PATH = auto()  # an interpreter's code deletes or writes a path that is known only at run time
    UNANALYSED = auto()  # code for PowerShell, cmd or Nushell; it needs approval even where other doubts do not
    OTHER = auto()


class ShellScript(msgspec.Struct, frozen=True, gc=False):
    """The commands of a line, and what is not known about them."""

    commands: tuple[ShellCommand, ...]
    uncertain: tuple[str, ...] = ()  # reasons why the commands may be incomplete or wrong
    unchecked: tuple[str, ...] = ()  # parts that run and were not read, such as the code for `julia`
    is_partial: bool = False  # a limit has ended the work before all commands were read; also uncertain
    has_background_job: bool = False  # as in `command &`
    unknown_paths: tuple[str, ...] = ()  # the reasons in `uncertain` of the kind `UNKNOWN_PATH`
    has_unanalysed_code: bool = False  # a reason in `uncertain` is of the kind `UNANALYSED`


class WrittenFile(msgspec.Struct):
    """What is known about a file that the line writes, copies or links."""

    texts: list[str] = []  # `UNKNOWN` replaces parts that are known only at run time
    originals: list[str] = []  # files that it is a copy of, or a link to
    executable: bool = False
    replaced_paths: set[str] = set()  # those that the line overwrites rather than appends to
    target: str = ""  # of a link
