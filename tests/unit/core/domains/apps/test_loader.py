"""Tests the loading of apps, and the errors for invalid ones."""

from __future__ import annotations

import itertools
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.support.tables import for_each_row

from claudebench.agents.domains.hooks.chain import is_hook
from claudebench.core.domains.apps.loader import LoadedApps, load_apps
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    Write = Callable[..., str]

HEADER = """
import msgspec
from claudebench import *

class Request(msgspec.Struct): text: str = ""

class Reply(msgspec.Struct): text: str = ""

def declare(name): return handler(name, pattern=Pattern.CENTRALIZED, consistency=Consistency.LINEARIZABLE)
"""
HANDLER = '@declare("{name}")\nasync def {function}(request: Request) -> Reply:\n    """Reply."""\n    return Reply()\n'
STORE_TEMPLATE = """
class Store(AppStore):
    app, keys, events = {app!r}, ({key}), ({event})

@declare("probe.ask")
async def ask(request: Request, context: Context, store: Store) -> Reply: return Reply()
"""
SCRIPT = "-- probe: p.\n-- KEYS  one\n-- ARGV  a\n-- Returns a.\nreturn redis.call('SET', k_one, a)\n"
RESERVED = {"task.create", "system.health"}
_numbers = itertools.count(1)


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Return a folder from which modules can be imported."""
    monkeypatch.syspath_prepend(tmp_path)
    before = set(sys.modules)
    yield tmp_path
    for name in set(sys.modules) - before:
        del sys.modules[name]


@pytest.fixture
def write(folder: Path) -> Write:
    """Return a function that writes a package and returns its name."""

    def write(text: str = "", *, lua: str = "", name: str = "") -> str:
        package = name or f"probe{next(_numbers)}"
        (folder / package / "scripts").mkdir(parents=True)
        (folder / package / "__init__.py").write_text(HEADER + text)
        if lua:
            (folder / package / "scripts" / "probe.lua").write_text(lua)
        return package

    return write


def handler(name: str, function: str = "ask") -> str:
    return HANDLER.format(name=name, function=function)


def store_with_handler(app: str = "probe", key: str = "Key('one', 'one', 'string', ''),", event: str = "") -> str:
    return STORE_TEMPLATE.format(app=app, key=key, event=event)


def load(modules: str) -> LoadedApps:
    return load_apps(modules, RESERVED, is_hook)


def names(apps: LoadedApps) -> list[str]:
    return [command.name for command in apps.commands]


def install(folder: Path, **points: str) -> None:
    """Install a distribution that has only entry points."""
    info = folder / "probe_dist-1.5.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: probe-dist\nVersion: 1.5\n")
    lines = "".join(f"{name} = {value}\n" for name, value in points.items())
    (info / "entry_points.txt").write_text(f"[claudebench.handlers]\n{lines}")


def test_commands_hooks_and_scripts_are_found(write: Write) -> None:
    """A module exports its commands, its hooks, and the scripts of the stores that its handlers use."""
    module = write(store_with_handler() + "@hook('pre_tool')\ndef judge(call): return None\n", lua=SCRIPT)

    apps = load(module)

    assert names(apps) == ["probe.ask"]
    assert [function.__name__ for function in apps.hooks] == ["judge"]
    assert [script.title for script in apps.all_scripts()] == ["x.probe.probe"]


@pytest.mark.parametrize("name", ["notes.add", "notes.text.add", "x.notes.add", "x.task.create"])
def test_the_names_of_commands(write: Write, name: str) -> None:
    """A command name has an app, an optional noun and a verb; with the prefix `x.` any app name is free."""
    assert names(load(write(handler(name)))) == [name]


def test_several_modules(write: Write) -> None:
    """Modules are separated by commas."""
    first = write(handler("one.ask"))
    second = write(handler("two.ask"))
    assert names(load(f"{first}, {second},")) == ["one.ask", "two.ask"]


def test_imported_handlers_are_not_exported(write: Write) -> None:
    """Imported handlers belong to the module that defines them, except those of a submodule."""
    other = write(handler("other.ask"))
    module = write(
        f"from {other} import ask as theirs\nfrom {{0}}.below import deep\n".replace("{0}", "around"), name="around"
    )
    (Path(sys.path[0]) / "around" / "below.py").write_text(HEADER + handler("around.deep", "deep"))

    assert names(load(module)) == ["around.deep"]


def test_a_module_of_the_working_directory_needs_its_path(
    write: Write, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A package in the working directory is loaded by its path, not by its name, and the module path stays as it is."""
    module = write(handler("notes.add"))
    monkeypatch.setattr(sys, "path", [each for each in sys.path if each != str(folder)])
    monkeypatch.chdir(folder)
    before = list(sys.path)

    with pytest.raises(SettingsError, match="give the path of a file"):
        load(module)
    assert names(load(f"./{module}")) == ["notes.add"]
    assert sys.path == before


def test_the_path_of_a_file_in_a_package(write: Write, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A file in a package can import its siblings, by relative and by absolute names."""
    module = write("", name="shelf_of_paths")
    monkeypatch.setattr(sys, "path", [each for each in sys.path if each != str(folder)])
    package = folder / module
    (package / "words.py").write_text("NAME = 'shelf.ask'\n")
    text = f"from .words import NAME\nfrom {module}.words import NAME as same\nassert NAME is same\n"
    (package / "handlers.py").write_text(HEADER + text + handler("shelf.ask"))

    assert names(load(str(package / "handlers.py"))) == ["shelf.ask"]


def test_installed_apps_are_found(write: Write, folder: Path) -> None:
    """An entry point names a module, a handler or a list; a handler named twice is loaded once."""
    whole = write(handler("whole.ask"))
    single = write(handler("single.ask") + handler("single.other", "other"))
    several = write(handler("several.ask") + handler("several.other", "other") + "all_of_it = [ask, other]\n")
    install(folder, a=whole, b=f"{single}:ask", c=f"{several}:all_of_it")

    assert names(load(whole)) == ["whole.ask", "single.ask", "several.ask", "several.other"]


@for_each_row(
    ("text", "expected"),
    [
        ("import nothing_like_it", "cannot be imported: ModuleNotFoundError: No module named 'nothing_like_it'"),
        ("1 / 0", "cannot be imported: ZeroDivisionError"),
        ("raise SystemExit(3)", "cannot be imported: SystemExit: 3"),
        ("this is no Python", "cannot be imported: SyntaxError"),
        ("", "declares nothing with @handler, @hook or @on"),
        ('@declare("probe.ask")\ndef ask(request: Request) -> Reply: ...', "a handler must be an async function"),
        ('@declare("probe.ask")\nasync def ask(request) -> Reply: ...', "probe.ask: annotate the request"),
        ('@declare("probe.ask")\nasync def ask(request: dict) -> Reply: ...', "probe.ask: annotate the request"),
        ('@declare("probe.ask")\nasync def ask(request: Request): ...', "probe.ask: annotate the request"),
        ('@declare("probe.ask")\nasync def ask(request: "Asked") -> Reply: ...', "'Asked' is not defined"),
        ('@declare("probe.ask")\nasync def ask(request: Request, n: int) -> Reply: ...', "parameter of type <class"),
        ('@declare("probe.ask")\nasync def ask(request: Request) -> object: ...', "has no JSON form"),
        ('@declare("Probe.ask")\nasync def ask(request: Request) -> Reply: ...', "'Probe.ask' is not a command name"),
        ("@hook('stop')\ndef judge(call): ...", ""),
        (handler("task.create"), "task.create is a command of ClaudeBench"),
        (handler("task.archive"), "the domain 'task' is reserved; use the name of your app, or x.task.<verb>"),
        (handler("hooks.ask"), "the domain 'hooks' is reserved"),
        (handler("w.ask"), "the domain 'w' is reserved"),
        (handler("x.ask"), "x.ask must be named <app>.<verb>"),
        (handler("probe.ask") + handler("probe.ask", "other"), "probe.ask is declared twice: "),
    ],
)  # fmt: skip
def test_invalid_modules(write: Write, text: str, expected: str) -> None:
    """The error names the module and, if there is one, the command."""
    module = write(text)
    if not expected:
        assert len(load(module).hooks) == 1
        return
    with pytest.raises(SettingsError) as error:
        load(module)

    assert error.value.message.startswith(f"--app {module}: ")
    assert expected in error.value.message


def test_a_missing_module() -> None:
    """The error names the module and how to load a file."""
    with pytest.raises(SettingsError, match="--app nothing_like_it: cannot be imported: ModuleNotFoundError") as error:
        load("nothing_like_it")
    assert error.value.message.endswith("; install it, or give the path of a file: --app ./notes/handlers.py")


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("../x", "this is not a Python file or package"),
        ("./x.py", "this is not a Python file or package"),
        ("/tmp", "this is not a Python file or package"),
        ("a-b", "'a-b' is not a module name; use letters"),
        ("x.", "'x.' is not a module name"),
        ("json.py", "another module 'json' is installed, "),
        ("my-app.py", "'my-app' is not a module name"),
    ],
)
def test_invalid_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, expected: str) -> None:
    """A name that is no module and no Python file is rejected with the form to use."""
    monkeypatch.chdir(tmp_path)
    for file in ("json.py", "my-app.py"):
        (tmp_path / file).touch()
    with pytest.raises(SettingsError) as error:
        load(name)
    assert error.value.message.startswith(f"--app {name}: {expected}")


def test_a_command_in_two_modules(write: Write) -> None:
    """A command that two modules declare is rejected; the error names both modules."""
    first = write(handler("probe.ask"))
    second = write(handler("probe.ask"))
    with pytest.raises(SettingsError, match=rf"--app {second}: .*probe\.ask is declared twice.*--app {first}"):
        load(f"{first},{second}")


@for_each_row(
    ("text", "lua", "expected"),
    [
        (store_with_handler(app=""), "", "app = '' must be a name"),
        (store_with_handler(app="No"), "", "app = 'No' must be a name"),
        (store_with_handler(app="a" * 41), "", "must be a name"),
        (store_with_handler(app="a:b"), "", "must be a name"),
        (store_with_handler(key="Key('one', \"o'ne\", 'string', ''),"), "", "must be a Key"),
        (store_with_handler(key="Key('one', 'o{', 'string', ''),"), "", "must be a Key"),
        (store_with_handler(key="Key('One', 'one', 'string', ''),"), "", "must be a Key"),
        (store_with_handler(key="'one',"), "", "must be a Key"),
        (
            store_with_handler(key="Key('one', 'a', '', ''), Key('one', 'b', '', ''),"),
            "",
            "two keys have the same name",
        ),
        (store_with_handler(event="EventType('x.other.done', ''),"), "", "must be an EventType"),
        (store_with_handler(event="EventType('task.done', ''),"), "", "must be an EventType"),
        (store_with_handler(event="EventType('x.probe.', ''),"), "", "must be an EventType"),
        (store_with_handler(event="'x.probe.done',"), "", "must be an EventType whose name is 'x.probe.<fact>'"),
        (store_with_handler(event="EventType('x.probe.done', '')"), "", "keys and events must be tuples"),
        (store_with_handler(key="Key('one', 'one', 'string', '')"), "", "keys and events must be tuples"),
        (store_with_handler(), SCRIPT.replace("k_one", "'cb:{default}:meta'"), "probe.lua: SET needs a key of the app"),
        (store_with_handler(key=""), SCRIPT, "unknown keys ['one']"),
        (store_with_handler(), "return 1", "must begin with '-- probe"),
        (store_with_handler(), SCRIPT + "-- more\n" * 270, "more than 270 lines"),
    ],
)
def test_invalid_stores(write: Write, text: str, lua: str, expected: str) -> None:
    """The error names the store."""
    module = write(text, lua=lua)
    with pytest.raises(SettingsError) as error:
        load(module)

    assert error.value.message.startswith(f"--app {module}: {module}.Store: ")
    assert expected in error.value.message


def test_a_script_that_is_not_utf8(write: Write, folder: Path) -> None:
    """A script that is not UTF-8 is rejected."""
    module = write(store_with_handler())
    (folder / module / "scripts" / "probe.lua").write_bytes(b"-- probe: \xff\n")
    with pytest.raises(SettingsError, match=r"probe\.lua cannot be read"):
        load(module)


def test_a_store_whose_constructor_fails(write: Write) -> None:
    """The error of a failing constructor names the store."""
    module = write(store_with_handler().replace("    app,", "    def __init__(self): ...\n    app,"))
    with pytest.raises(SettingsError, match=rf"{module}\.Store cannot be created: TypeError"):
        load(module).stores(None)  # type: ignore[arg-type]


def test_a_value_that_raises_is_ignored(write: Write) -> None:
    """A module value that raises on attribute access is ignored."""
    asked = "    def __getattr__(self, name): raise RuntimeError\n    def __call__(self): ...\n"
    module = write(f"class Touchy:\n{asked}touchy = Touchy()\n" + handler("probe.ask"))

    assert names(load(module)) == ["probe.ask"]


def test_one_app_has_one_store(write: Write) -> None:
    """Two stores of one app are rejected; the error names both."""
    first = write(store_with_handler())
    second = write(store_with_handler().replace("probe.ask", "probe.other"))
    with pytest.raises(SettingsError, match=rf"'probe' has two stores: {first}\.Store and {second}\.Store"):
        load(f"{first},{second}")


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("nothing_like_it", "cannot be imported: ModuleNotFoundError"),
        ("{0}:absent", "cannot be imported: AttributeError"),
        ("{0}:Request", "<class"),
        ("{0}:several", "5 is neither"),
        ("{0}:AppStore", "<class"),
    ],
)
def test_invalid_entry_points(write: Write, folder: Path, value: str, expected: str) -> None:
    """The error names the distribution, its version and the entry point."""
    module = write(handler("probe.ask") + "several = (ask, 5)\n")
    install(folder, mine=value.format(module))
    with pytest.raises(SettingsError) as error:
        load("")

    assert error.value.message.startswith("probe-dist 1.5 (entry point mine = ")
    assert expected in error.value.message
