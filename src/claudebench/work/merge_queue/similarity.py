"""Guesses whether the target has an edited copy of a patch. The guess only leads to a question for the user."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from claudebench.work.git.commit_log import Patch

SHARE_MIN = 0.9  # of the distinct words that a patch adds
WORD = re.compile(r"\w+|[-+*/%<>=!&|]")  # with operators, but without the characters that formatters add and remove


class FileWord(NamedTuple):
    """A word, anywhere in a file."""

    file: str
    text: str


class PatchWords(NamedTuple):
    """A patch without its layout: the words that it only adds, and those that it only removes."""

    added: set[FileWord]
    removed: set[FileWord]

    @classmethod
    def of(cls, patch: Patch) -> PatchWords:
        """Return the words of a patch."""
        new_words = _collect_words(patch, "+")
        old_words = _collect_words(patch, "-")
        return cls(new_words - old_words, old_words - new_words)

    def resembles(self, other: PatchWords, without: set[FileWord]) -> bool:
        """Return whether another patch adds nearly all these words, apart from some."""
        wanted = self.added - without
        return bool(self.added) and len(wanted & other.added) >= SHARE_MIN * len(wanted)


def _collect_words(patch: Patch, sign: str) -> set[FileWord]:
    words: set[FileWord] = set()
    for file, lines in patch.items():
        text = "\n".join(line[1:] for line in lines if line.startswith(sign))
        words.update(FileWord(file, word) for word in set(WORD.findall(text)))
    return words
