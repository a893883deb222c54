"""Finds a `cd` to a missing directory: the commands after it then run in the working directory.

The parser assumes that every `cd` succeeds, so that `cd build; rm -rf *` empties `build`. If there is no `build`, the
line empties the working directory instead.
"""

from __future__ import annotations

import re
from os.path import isdir
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from claudebench.guard.paths.call_paths import PathClassifier

# `cd DIR` as the first command, and the commands that run even if it fails. A later `cd` is not checked, because the
# line itself may create its directory.
_FIRST_CD = re.compile(
    r"""
    \s*(?:cd|pushd)\s+(?:-[PL]\s+|--\s+)?
    (?:"([^"$`\\]{1,999})"|'([^']{1,999})'|([\w./~@+-]{1,999}))
    (?:\s*[12&]?>\s*(?:/dev/null|&[12]))*
    \s*(?:
        \|\|\s*(?:(?:true|:)[ ]*|echo\s(?>(?:[\w .,:/-]|"[^"$`\\]*"|'[^']*')*))  # `|| exit` would end the line
      | (?:&&(?!\s*(?:for|while|until|if|case|select)\b)[^;&|\n"'`<(){}\\\#]*)*  # runs only in the directory
    )
    (?:\#[^\n]*)?
    [;\n](.*)""",
    re.DOTALL | re.VERBOSE,
)


def find_missing_directory(line: str, paths: PathClassifier) -> tuple[str, str] | None:
    """Return the missing directory of a `cd` at the start of the line, and the commands that run nevertheless."""
    match = _FIRST_CD.match(line)
    if match is None or not match[4] or paths.cwd is None:
        return None
    directory = match[1] or match[2] or match[3]
    path = paths.absolute(directory)
    # If the working directory is missing too, the call runs on another machine. `Path.is_dir` can raise errors.
    is_missing = path.startswith("/") and not isdir(path) and isdir(paths.cwd)  # noqa: PTH112
    return (directory, match[4]) if is_missing else None
