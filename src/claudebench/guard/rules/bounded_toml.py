"""Parses TOML from untrusted repositories, and refuses text that would take the parser too long.

The time of `tomli` grows with the square of the parts of a dotted key, and each part takes memory. So keys, values
and tables are counted first, in a copy of the text without strings and comments.
"""

from __future__ import annotations

import re
from typing import Any

import tomli

KEY_PARTS_MAX = 4  # `rule.command` has two
MARKS_MAX = 16_384  # keys, values and tables together

# Takes linear time: no alternative can fail after its first character, and the quantifiers do not backtrack.
_STRINGS_AND_COMMENTS = re.compile(
    r'"""(?>(?:[^"\\]|\\.|"(?!""))*)(?:"{3,5})?'
    r"|'''(?>(?:[^']|'(?!''))*)(?:'{3,5})?"
    r'|"(?>(?:[^"\\\n]|\\[^\n])*)"?'
    r"|'[^'\n]*+'?"
    r"|\#[^\n]*+",
    re.DOTALL,
)
_MARKS = re.compile(r"[=,.\[{]")
_LONG_KEY = re.compile(rf"(?<![\w-])[\w-]++(?:[ \t]*+\.[ \t]*+[\w-]++){{{KEY_PARTS_MAX}}}")


def loads(text: str) -> dict[str, Any]:
    """Parse a TOML document.

    Raises:
        ValueError: the text is invalid or too complex.
    """
    code = _STRINGS_AND_COMMENTS.sub("_", text.replace("\r\n", "\n"))
    long_key = _LONG_KEY.search(code)
    if long_key:
        line = code.count("\n", 0, long_key.start()) + 1
        raise ValueError(f"a key has more than {KEY_PARTS_MAX} parts (near line {line}); use a shorter key")
    if len(_MARKS.findall(code)) > MARKS_MAX:
        raise ValueError(f"the file has more than {MARKS_MAX} keys, values and tables; remove some")
    try:
        return tomli.loads(text)
    except tomli.TOMLDecodeError as error:
        hint = "; text needs quotes" if str(error).startswith("Invalid value") else ""
        raise ValueError(f"{error}{hint}") from None
    except RecursionError:
        raise ValueError("arrays or tables are nested too deeply") from None
