"""Loading of Lua scripts, and the checks of their headers."""

from __future__ import annotations

import itertools
import re
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.tables import for_each_row

import claudebench
from claudebench.core.store.keys import KEYS
from claudebench.core.store.script import LINES_MAX, LuaScript, LuaSource, ScriptError
from claudebench.server.app import SCRIPTS

if TYPE_CHECKING:
    from collections.abc import Callable

    Load = Callable[[str], LuaScript]

GOOD = """-- probe: an example.
-- Assessment: PROBE_SCRIPT
--
-- KEYS  meta task
-- ARGV  n field
-- Returns the field.
return redis.call('HGET', k_task(n), field) or redis.call('HGET', k_meta, field)
"""
_numbers = itertools.count(1)


@pytest.fixture
def load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Load:
    """Return a function that writes a Lua file to a new package, loads it and makes its texts."""

    def write(text: str) -> LuaScript:
        package = f"package{next(_numbers)}"
        folder = tmp_path / package / "scripts"
        folder.mkdir(parents=True)
        (tmp_path / package / "__init__.py").touch()
        (folder / "probe.lua").write_text(text)
        monkeypatch.syspath_prepend(tmp_path)
        script = LuaScript(package, "probe")
        assert script.texts
        return script

    return write


def test_a_header_is_read(load: Load) -> None:
    """Purpose, predecessor and arguments of a script are in its header."""
    script = load(GOOD)

    assert (script.name, script.summary) == ("probe", "an example.")
    assert (script.replaces, script.argv, script.variadic) == ("PROBE_SCRIPT", ["n", "field"], False)
    assert script.title == f"{script.domain}.probe"
    assert len(script.sha) == 40


def test_names_become_locals(load: Load) -> None:
    """Arguments become local variables, keys are expanded, and nothing else is added."""
    text = load(GOOD).text

    assert text.splitlines()[:2] == ["local K = KEYS[1]", "local n, field = ARGV[1], ARGV[2]"]
    assert "k_" not in text
    assert KEYS["task"].lua(["n"]) in text
    assert KEYS["meta"].lua([]) in text
    assert "function" not in text


def test_flags_are_for_the_engine(load: Load) -> None:
    """Only a script with flags starts with a shebang."""
    assert load(GOOD.replace("-- KEYS", "-- flags  allow-oom\n-- KEYS")).text.startswith("#!lua flags=allow-oom\n")
    assert not load(GOOD).text.startswith("#!")


def test_the_text_decides_the_hash(load: Load) -> None:
    """The hash depends only on the text."""
    assert load(GOOD).sha == load(GOOD).sha
    assert load(GOOD).sha != load(GOOD.replace("'HGET', k_meta", "'HMGET', k_meta")).sha


def test_parts_come_before_their_users(load: Load) -> None:
    """A part is included before the body, after its own parts and without unused functions."""
    body = "local t = load_task(n)\nreturn rank(t) + given_ms"
    text = load(
        GOOD.replace("-- KEYS  meta task", "-- uses  task")
        .replace("n field", "n given_ms")
        .replace(GOOD.splitlines()[-1], body)
    ).text

    assert text.rstrip().endswith(body)
    assert text.count("local function load_task(") == text.count("local function rank(") == 1
    assert "function store_task" not in text


def test_a_conditional_part_is_a_block(load: Load) -> None:
    """A part with `when` is inside its condition, together with the functions that only it calls."""
    text = load(
        GOOD.replace("-- KEYS", "-- uses  sweep\n-- KEYS").replace("n field\n", "n field given_ms actor meta\n")
    ).text

    inside = text[text.index("if sweep_is_due then") :]
    assert text.index("local function emit(") < text.index("if sweep_is_due then")
    assert "local function release_or_fail(" in inside
    assert "local function release_or_fail(" not in text.removesuffix(inside)


@pytest.mark.parametrize(
    ("change", "complaint"),
    [
        (("-- probe: an", "-- prone: an"), "must begin with '-- probe"),
        (("-- KEYS  meta task", "-- KEYS  task"), r"missing in its KEYS line: \['meta'\]"),
        (("-- KEYS  meta task", "-- KEYS  meta task ready"), r"does not use: \['ready'\]"),
        (("-- KEYS  meta task\n", ""), "missing in its KEYS line"),
        (("k_meta", "k_mate"), "missing in its KEYS line"),
        (("k_task(n)", "'cb:x:task:' .. n"), r"does not use: \['task'\]"),
        (("-- ARGV  n field", "-- ARGV  n field lease_ms"), "does not use its argument lease_ms"),
        (("-- Returns the field.", "-- The field."), "needs a header line"),
    ],
)
def test_header_and_body_must_agree(load: Load, change: tuple[str, str], complaint: str) -> None:
    """Unused and undeclared keys and arguments are errors."""
    with pytest.raises(ScriptError, match=complaint):
        load(GOOD.replace(*change))


def test_an_unknown_key_is_an_error(load: Load) -> None:
    """Only keys of keys.py can be declared."""
    with pytest.raises(ScriptError, match="unknown keys"):
        load(GOOD.replace("-- KEYS  meta task", "-- KEYS  mate task").replace("k_meta", "k_mate"))


@for_each_row("command", ["KEYS", "SCAN", "EVAL", "EVALSHA", "FLUSHALL", "FLUSHDB", "keys", "Scan", "HSCAN", "ZSCAN"])
@for_each_row("call", ["redis.call('{}', 'x')", 'redis.pcall( "{}")'])
def test_forbidden_commands(load: Load, command: str, call: str) -> None:
    """A script cannot scan all keys, run another script or delete all data."""
    with pytest.raises(ScriptError, match="not allowed in scripts"):
        load(f"{GOOD}{call.format(command)}\n")


def test_a_script_has_at_most_60_lines(load: Load) -> None:
    """A script with 61 lines is rejected."""
    lines = GOOD.splitlines()
    load("\n".join([*lines, *["-- more"] * (LINES_MAX - len(lines))]))
    with pytest.raises(ScriptError, match="more than 60 lines"):
        load("\n".join([*lines, *["-- more"] * (LINES_MAX + 1 - len(lines))]))


def test_an_unknown_part_is_an_error(load: Load) -> None:
    """A missing part is an error when the script is loaded."""
    with pytest.raises(FileNotFoundError):
        load(GOOD.replace("-- KEYS", "-- uses  nothing_like_it\n-- KEYS"))


@pytest.mark.parametrize(("count", "fits"), [(0, False), (1, False), (2, True), (3, False)])
def test_the_number_of_arguments(load: Load, count: int, fits: bool) -> None:  # noqa: FBT001
    """A script takes exactly the arguments in its header."""
    script = load(GOOD)
    if fits:
        script.check_arity(count)
    else:
        with pytest.raises(TypeError, match="takes n field"):
            script.check_arity(count)


@pytest.mark.parametrize(("count", "fits"), [(0, False), (1, True), (2, True), (9, True)])
def test_an_ellipsis_takes_any_number(load: Load, count: int, fits: bool) -> None:  # noqa: FBT001
    """With `...` in its header a script takes further arguments."""
    script = load(GOOD.replace("n field", "n ...").replace(", field)", ", ARGV[2])"))
    if fits:
        script.check_arity(count)
    else:
        with pytest.raises(TypeError):
            script.check_arity(count)


def test_every_part_is_valid() -> None:
    """The files of `scripts/lib` have valid headers."""
    folder = Path(claudebench.__file__).parent / "core" / "store" / "scripts" / "lib"
    parts = [LuaSource(path.stem, path.read_text()) for path in sorted(folder.glob("*.lua"))]

    assert len(parts) > 10
    assert all(part.header[part.name] for part in parts)


def test_every_lua_file_is_loaded_by_the_app() -> None:
    """There are no unused script files, and titles and hashes are unique."""
    files = {
        path.relative_to(Path(claudebench.__file__).parent) for path in Path(claudebench.__file__).parent.rglob("*.lua")
    }
    titles = {f"{path.parts[-3]}.{path.stem}" for path in files if "lib" not in path.parts}

    assert {script.title for script in SCRIPTS} == titles
    assert len({script.sha for script in SCRIPTS}) == len(SCRIPTS)


def test_no_script_makes_a_negative_zero() -> None:
    """A script negates with `0 - x`: `-x` can be -0, which Redis 7.0 passes to a command as "-0", not an integer."""
    string_or_comment = re.compile(r"""'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"|--.*""")
    negation = re.compile(r"(?:[-+*/%^=<>({\[,]|\.\.|\b(?:and|or|return))\s*-\s*[a-z_(#].*")  # not of a constant

    found = {script.title: negation.findall(string_or_comment.sub("''", script.text)) for script in SCRIPTS}

    assert not {title: lines for title, lines in found.items() if lines}
