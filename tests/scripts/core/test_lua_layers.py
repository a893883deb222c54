"""The scripts of `core` need no Lua of a higher layer."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from tests.scripts.lua_globals import list_globals

import claudebench.core
from claudebench.server.app import SCRIPTS

if TYPE_CHECKING:
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.script import LuaScript, ScriptText

CORE = Path(claudebench.core.__file__).parent
CORE_ALONE = ("core/ledger",)
STORE_GLOBALS = {"KEYS", "ARGV", "redis", "cjson", "cmsgpack"}
LUA_GLOBALS = {"ipairs", "math", "next", "pairs", "pcall", "string", "table", "tonumber", "tostring", "type", "unpack"}
SCRIPTS_BY_TITLE = {script.title: script for script in SCRIPTS}


def assemble_with_core_alone(script: LuaScript) -> list[ScriptText]:
    return [script.assemble(is_keyed=text.is_keyed, ledgers=CORE_ALONE) for text in script.texts]


async def load_variants(connection: Connection, text: ScriptText) -> list[str]:
    """Load a text alone, behind the check of the limits, and as a function. Return the code of each."""
    variants = [text.text, text.after(SCRIPTS_BY_TITLE["resilience.admit"]).text]
    for code in variants:
        await connection.command("SCRIPT", "LOAD", code)
    if text.function:
        command = text.function.load_command()
        await connection.command(*command)
        variants.append(command[-1])
    return variants


async def test_the_scripts_of_core_compile_with_core_alone(connection: Connection) -> None:
    """With the default extensions, the store accepts every variant of every script, and none has an undefined name."""
    titles = [f"{path.parts[-3]}.{path.stem}" for path in CORE.rglob("scripts/*.lua")]
    assert "tasks.complete" in titles

    for title in titles:
        for text in assemble_with_core_alone(SCRIPTS_BY_TITLE[title]):
            for code in await load_variants(connection, text):
                undefined = await list_globals(connection, code) - STORE_GLOBALS - LUA_GLOBALS
                assert not undefined, title


def test_core_alone_has_the_default_extensions() -> None:
    """The server's text has the merge queue's Lua, and the text for `core` alone does not."""
    delete = SCRIPTS_BY_TITLE["tasks.delete"]

    assert "has_unmerged_change" in delete.text
    assert "has_unmerged_change" not in delete.assemble(is_keyed=False, ledgers=CORE_ALONE).text


async def test_a_name_outside_of_its_scope_is_undefined(connection: Connection) -> None:
    """`list_globals` finds reads and assignments in code that never runs, and ignores fields and local variables."""
    code = "do local ended = 1.5 end local function never(t) assigned = t.field or missing(ended, true) end"

    assert await list_globals(connection, code) == {"ended", "assigned", "missing"}
