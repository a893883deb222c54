"""Loading of Lua scripts, and the checks of their headers."""

from __future__ import annotations

import itertools
import re
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.tables import for_each_row

import claudebench
from claudebench.core.store.keys import KEYS
from claudebench.core.store.script import LEDGERS, LINES_MAX, SHARED_PARTS, LuaScript, LuaSource, ScriptError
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
SOURCE = Path(claudebench.__file__).parent
_numbers = itertools.count(1)


def is_part(path: Path) -> bool:
    return path.parent.name != "scripts"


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

    assert text.splitlines()[1:3] == ["local K = KEYS[1]", "local n, field = ARGV[1], ARGV[2]"]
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


def test_a_script_has_at_most_270_lines(load: Load) -> None:
    """A script with 271 lines is rejected."""
    lines = GOOD.splitlines()
    load("\n".join([*lines, *["-- more"] * (LINES_MAX - len(lines))]))
    with pytest.raises(ScriptError, match="more than 270 lines"):
        load("\n".join([*lines, *["-- more"] * (LINES_MAX + 1 - len(lines))]))


def test_an_unknown_part_is_an_error(load: Load) -> None:
    """A missing part is an error when the script is loaded."""
    with pytest.raises(ScriptError, match="the part nothing_like_it is neither"):
        load(GOOD.replace("-- KEYS", "-- uses  nothing_like_it\n-- KEYS"))


@pytest.mark.parametrize("part", ["task_agent", "../../domains/tasks/scripts/lib/task_agent"])
@pytest.mark.parametrize("package", ["claudebench.agents.domains.leases", "claudebench.core.log"])
def test_a_script_cannot_use_a_part_of_another_domain(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, package: str, part: str
) -> None:
    """A part of a domain is found for the scripts of this domain, and for no others."""
    monkeypatch.setattr("claudebench.core.store.script._scripts_folder", lambda _: tmp_path)
    for name, used in (("own", "task_agent"), ("foreign", part)):
        (tmp_path / f"{name}.lua").write_text(
            f"-- {name}: a probe.\n-- uses  {used}\n-- Returns it.\nreturn refuse_agent"
        )

    assert "local function refuse_agent(" in LuaScript("claudebench.core.domains.tasks.schedulers", "own").text
    with pytest.raises(ScriptError, match="nor among the shared parts"):
        assert LuaScript(package, "foreign").text


def test_a_header_line_can_be_continued(load: Load) -> None:
    """A repeated header field adds to the first one."""
    assert (
        load(GOOD.replace("meta task", "meta\n-- KEYS  task").replace("n field", "n\n-- ARGV  field")).sha
        == load(GOOD).sha
    )


def test_a_name_in_a_text_includes_no_definition(load: Load) -> None:
    """Texts, comments and fields do not use a function or the clock, so the script does not pay for them."""
    text = load(
        GOOD.replace("-- KEYS", "-- uses  task\n-- KEYS").replace("return ", "return 'emit' .. n.rank or ")
        + " -- now_ms"
    ).text

    assert "function" not in text
    assert "TIME" not in text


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
    """The parts have valid headers and unique names, and no part hides a definition of a shared one."""
    paths = set(SOURCE.rglob("*.lua")) - set(SOURCE.glob("core/ledger/*_extension.lua"))  # these are replaced
    parts = {path: LuaSource(path.stem, path.read_text()) for path in paths if is_part(path)}
    shared = {SOURCE / folder for folder in (*SHARED_PARTS, *LEDGERS)}

    assert len({part.name for part in parts.values()}) == len(parts) > 10
    for folder in {path.parent for path in parts}:
        visible = (part for path, part in parts.items() if path.parent in {folder, *shared})
        names = Counter(name for part in visible for chunk in part.chunks for name in chunk.names)
        assert not [name for name, count in names.items() if count > 1], folder


def test_the_lua_of_the_store_knows_no_domain() -> None:
    """No Lua file in `core/store` names a task, a session or a vote."""
    paths = (SOURCE / "core" / "store").rglob("*.lua")

    assert not [path.name for path in paths if re.search("(?i)task|session|vote", path.read_text())]


def test_the_lua_of_core_names_no_command_line() -> None:
    """No Lua file in `core` has a `claudebench` command or one of its options."""
    command_line = re.compile(r"claudebench [a-z]|--[a-z]")

    assert not [path.name for path in (SOURCE / "core").rglob("*.lua") if command_line.search(path.read_text())]


def test_an_extension_replaces_every_function_of_its_default() -> None:
    """Each `*_extension` part of a higher layer has a default in `core`, and defines all of its names."""

    def read_names(path: Path) -> set[str]:
        return {name for chunk in LuaSource(path.stem, path.read_text()).chunks for name in chunk.names}

    for path in SOURCE.rglob("*_extension.lua"):
        assert read_names(path) >= read_names(SOURCE / "core" / "ledger" / path.name), path


def test_every_lua_file_is_loaded_by_the_app() -> None:
    """There are no unused script files, and titles and hashes are unique."""
    titles = {f"{path.parts[-3]}.{path.stem}" for path in SOURCE.rglob("*.lua") if not is_part(path)}

    assert {script.title for script in SCRIPTS} == titles
    assert len({script.sha for script in SCRIPTS}) == len(SCRIPTS)


def test_no_script_makes_a_negative_zero() -> None:
    """A script negates with `0 - x`: `-x` can be -0, which Redis 7.0 passes to a command as "-0", not an integer."""
    string_or_comment = re.compile(r"""'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"|--.*""")
    negation = re.compile(r"(?:[-+*/%^=<>({\[,]|\.\.|\b(?:and|or|return))\s*-\s*[a-z_(#].*")  # not of a constant

    found = {script.title: negation.findall(string_or_comment.sub("''", script.text)) for script in SCRIPTS}

    assert not {title: lines for title, lines in found.items() if lines}
