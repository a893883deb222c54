"""Plants a bug in Lua scripts, to show that a state machine finds it."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple

from claudebench.core.store.script import ScriptText
from claudebench.server.app import SCRIPTS

if TYPE_CHECKING:
    import pytest

    from claudebench.core.store.script import LuaScript


class PlantedBug(NamedTuple):
    """Replaces `old` by `new` in the scripts with a name, or with "" in all. Blanks in `old` match any white space."""

    script: str
    old: str
    new: str

    def find_scripts(self, *others: LuaScript) -> list[LuaScript]:
        """Return the scripts of the server, and of `others`, that the bug changes."""
        named = (each for each in (*SCRIPTS, *others) if self.script in {"", each.name})
        found = [each for each in named if any(self._apply(text).text != text.text for text in each.texts)]
        assert found, f"{self.old!r} is in no script; change the planted bug with the script"
        return found

    def plant(self, monkeypatch: pytest.MonkeyPatch, *others: LuaScript) -> None:
        """Change the scripts until the end of the test."""
        for script in self.find_scripts(*others):
            monkeypatch.setattr(script, "plain", self._apply(script.plain))
            if script.keyed:
                monkeypatch.setattr(script, "keyed", self._apply(script.keyed))

    def _apply(self, text: ScriptText) -> ScriptText:
        pattern = r"\s+".join(map(re.escape, re.split(r"\s+", self.old)))
        new = "\n" * self.old[0].isspace() + self.new + "\n" * self.old[-1].isspace()  # or two words would be joined
        return ScriptText(re.sub(pattern, lambda _: new, text.text), text.latency, is_keyed=text.is_keyed)
