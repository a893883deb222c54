"""Find every command that a line of bash would run, without running it.

`parse` follows lists, pipelines, substitutions, functions, wrappers (`sudo`, `env`, `xargs`, `find -exec`) and code for
shells and interpreters (`bash -c`, `eval`, heredocs, `python -c`). It returns the commands and, in `uncertain`, every
reason why they may be incomplete or wrong.

    parser        entry point
    syntax/       the parser of bash, and its syntax tree
    visitor       visits the tree and calls the handler that grammar lists for a node or a program
    programs/     handlers of programs that run others, such as `find` and `python`
    languages/    what code in Python, awk and others runs
    bash/         handlers of statements, of the parts of a command, and of wrappers such as `sudo`
    translators/  fish, as bash

Work is bounded by `limits`. Exceeding a limit is a reason for uncertainty, and so is a program name that depends on a
variable whose value is not certain.

To visit or follow code is to record the commands that it would run. A value is `sure` if it is certain rather than
likely. Its sources are the commands whose output it contains.
"""

from claudebench.base.shell.bash.nested_shells import SHELLS
from claudebench.base.shell.limits import LINE_BYTES_MAX
from claudebench.base.shell.model import Language, Redirect, ShellCommand, ShellScript
from claudebench.base.shell.parser import parse, parse_words
from claudebench.base.shell.quoting import decode_ansi

__all__ = [
    "LINE_BYTES_MAX",
    "SHELLS",
    "Language",
    "Redirect",
    "ShellCommand",
    "ShellScript",
    "decode_ansi",
    "parse",
    "parse_words",
]
