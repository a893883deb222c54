"""`claudebench guard mode` and `guard packs`, which change the user's rules file."""

from __future__ import annotations

import os
import stat
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, get_args

import click
import tomlkit

from claudebench.agents.guard.model import Mode
from claudebench.agents.guard.rules.rule_file import FILE_BYTES_MAX, parse_rule_file
from claudebench.agents.guard.rules.rule_layers import RuleLayer, compose, pack_description, pack_file, pack_names
from claudebench.agents.guard.rules.rule_loader import (
    RuleLoader,
    describe_watching,
    find_main_directory,
    read_rule_text,
)
from claudebench.agents.setup.settings_files import replace_file
from claudebench.base.machine.file_locks import wait_for_lock
from claudebench.base.settings import load
from claudebench.cli import output
from claudebench.cli.guard import cwd_option
from claudebench.cli.guard.rules import load_rules, print_load_error
from claudebench.cli.parsing.options import example, json_option
from claudebench.errors import NotFound, SettingsError, nearest

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

    from claudebench.agents.guard.rules.rule_file import RuleFile
    from claudebench.agents.guard.rules.rule_set import RuleSet

ACTIONS = {"enable": True, "disable": False}
EFFECTS: dict[Mode, str] = {
    "standard": "commands that the guard cannot check are allowed with a warning",
    "strict": "commands that the guard cannot check need your approval",
    "watch": "the guard stops nothing, except during a halt; see what it would have stopped: claudebench guard watched",
}

NEW_FILE_MODE = 0o600


@click.command("mode", epilog=example("claudebench guard mode strict"))
@click.argument("name", metavar="[MODE]", required=False, help="The new mode: standard, strict or watch.")
@click.option("--here", is_flag=True, help="Begin or end the mode watch for this repository only.")
@cwd_option
@json_option
def show_or_set_mode(name: str | None, here: bool, cwd: Path, json: bool) -> None:
    """Show or change how strict the guard is.

    With `standard`, commands that it cannot check are allowed with a warning. With `strict`, they need your approval.
    With `watch`, the guard records what it would have stopped, and stops nothing.
    """
    if name:
        set_mode(name, cwd, here=here, json=json)
    else:
        show_mode(cwd, json=json)


def show_mode(cwd: Path, *, json: bool) -> None:
    """Print the guard's mode in `cwd`. Note if the repository overrides the user's, or if watch mode is on anywhere."""
    effective = load_rules(cwd)
    mode = effective.rules.mode
    file = read_user_rules()
    user_mode = file.mode or "standard"
    if json:
        output.print_json({"mode": mode, "yours": user_mode, "watched": file.watch})
        return
    output.print_text(f"{mode}: {EFFECTS[mode]}")
    if mode not in (user_mode, "watch"):
        output.print_note(f"a rules file of this repository sets this mode; yours is {user_mode}")
    if watching := describe_watching(RuleLoader(_user_rules_path()).load_sync(cwd=None)):
        output.print_note(f"the guard {watching}; to end this: claudebench guard mode standard")
    print_load_error(effective)


def set_mode(mode: str, cwd: Path, *, here: bool, json: bool) -> None:
    """Save a mode in the user's rules file and print the result. With `here`, it is only for `cwd`'s repository."""
    if mode not in EFFECTS:
        raise SettingsError(f"{mode!r} is no mode; use one of {', '.join(get_args(Mode))}")
    path = change_user_rules(lambda text: _with_mode_here(text, mode, cwd) if here else _with_mode(text, mode))
    show_mode(cwd, json=json)
    output.print_note(f"saved in {path}")


def _with_mode(text: str, mode: str) -> str:
    """Return the rules file's text with one mode for all repositories. This empties the `watch` list."""
    if tomlkit.parse(text).get("watch"):
        text = with_value(text, "watch", [])
    return with_value(text, "mode", mode)


def _with_mode_here(text: str, mode: str, cwd: Path) -> str:
    """Return the rules file's text with the repository of `cwd` added to or removed from the `watch` list."""
    file = parse_rule_file(text, str(_user_rules_path()))
    repository = find_main_directory(str(cwd.absolute()))
    if not repository:
        raise SettingsError(f"{cwd} is in no repository; change to one, or leave out --here")
    user_mode = file.mode or "standard"
    if mode not in ("watch", user_mode):
        raise SettingsError(f"your mode is {user_mode}, and one repository can only differ by watch; leave out --here")
    watched = [path for path in file.watch if path != repository]
    if mode == "watch":
        watched.append(repository)
    return with_value(text, "watch", watched)


@click.command("packs", epilog=example("claudebench guard packs enable aws"))
@click.argument("action", metavar="[enable|disable]", required=False, help="What to do with the packs.")
@click.argument("names", metavar="[PACK...]", nargs=-1, help="Rule packs, such as aws.")
@cwd_option
@json_option
def list_or_switch_packs(action: str | None, names: tuple[str, ...], cwd: Path, json: bool) -> None:
    """List the rule packs, or switch some on or off.

    A pack has more rules for a kind of work, such as for people who work with Kubernetes.
    """
    if action:
        switch_packs(action, names, cwd, json=json)
    else:
        show_packs(cwd, json=json)


def show_packs(cwd: Path, *, json: bool) -> None:
    """Print all rule packs, and whether they apply in a directory."""
    effective = load_rules(cwd)
    enabled = {name for layer in effective.layers for name in layer.file.packs}
    packs = [
        {"name": name, "enabled": name in enabled, "rules": len(pack_file(name).rules), "for": pack_description(name)}
        for name in pack_names()
    ]
    if json:
        output.print_json({"packs": packs})
        return
    rows = [(pack["name"], "on" if pack["enabled"] else "off", pack["rules"], pack["for"]) for pack in packs]
    output.print_table(("pack", "state", "rules", "for"), rows)
    print_load_error(effective)


def switch_packs(action: str, names: tuple[str, ...], cwd: Path, *, json: bool) -> None:
    """Enable or disable rule packs in the user's rules file. Warn if another file keeps a disabled pack on."""
    if action not in ACTIONS or not names:
        raise SettingsError("type: claudebench guard packs enable NAME, or: claudebench guard packs disable NAME")
    for name in names:
        if name not in pack_names():
            similar = nearest(name, pack_names())
            hint = f"did you mean {similar!r}?" if similar else f"use one of {', '.join(pack_names())}"
            raise NotFound(f"there is no rule pack {name!r}; {hint}")
    path = change_user_rules(lambda text: with_packs(text, names, enabled=ACTIONS[action]))
    show_packs(cwd, json=json)
    output.print_note(f"saved in {path}")
    if action == "enable":
        return
    for layer in load_rules(cwd).layers:
        for name in sorted({*names} & {*layer.file.packs}):
            output.print_note(f"{name} stays on here, because {layer.path} enables it")


def read_user_rules() -> RuleFile:
    """Return the entries of the user's rules file.

    Raises:
        SettingsError: the file is invalid.
    """
    path = _user_rules_path()
    return parse_rule_file(_read(path), str(path))


def load_user_rules() -> RuleSet:
    """Return the rules that apply outside of repositories."""
    return RuleLoader(_user_rules_path()).load_sync(cwd=None).rules


def change_user_rules(change: Callable[[str], str]) -> Path:
    """Replace the text of the user's rules file, and return its path.

    `change` receives the file's current text and returns the new text.

    Raises:
        SettingsError: the old or the new text is invalid, or the file cannot be written.
    """
    path = _user_rules_path()
    try:
        target = path.resolve()  # a link into a repository of dotfiles stays
        target.parent.mkdir(parents=True, exist_ok=True)
        with _locked(target.parent):
            after = _changed_text(path, change)
            mode = stat.S_IMODE(target.stat().st_mode) if target.exists() else NEW_FILE_MODE
            replace_file(target, after.encode(), mode)
    except OSError as error:
        raise SettingsError(f"{path} cannot be written: {error.strerror}") from error
    return path


@contextmanager
def _locked(folder: Path) -> Iterator[None]:
    """Wait until no other command changes the rules file in this folder."""
    fd = os.open(folder, os.O_RDONLY)
    try:
        wait_for_lock(fd)
        yield
    finally:
        os.close(fd)


def _changed_text(path: Path, change: Callable[[str], str]) -> str:
    """Return a rules file's text with a change applied. Raise `SettingsError` if the old or new text is invalid.

    `change` receives the file's current text and returns the new text.
    """
    before = _read(path)
    parse_rule_file(before, str(path))
    after = change(before)
    compose([RuleLayer(str(path), parse_rule_file(after, str(path)), may_loosen=True)])
    if len(after.encode()) > FILE_BYTES_MAX:
        raise SettingsError(f"{path}: would be larger than {FILE_BYTES_MAX} bytes; remove some rules")
    return after


def with_value(text: str, key: str, value: Any) -> str:
    """Return the text of a rules file with another value of `mode`, `packs` or `watch`."""
    document = tomlkit.parse(text)
    if key in document:
        document[key] = value
        return tomlkit.dumps(document)
    # `tomlkit` would put a new key between the first table and its comment
    line = f"{key} = {tomlkit.item(value).as_string()}\n"
    has_settings = any(setting in document for setting in ("mode", "packs", "watch"))
    blank_line = "\n" if text and not has_settings else ""
    return line + blank_line + text


def with_packs(text: str, names: Iterable[str], *, enabled: bool) -> str:
    """Return the text of a rules file with some packs enabled or disabled."""
    document = tomlkit.parse(text)
    packs: Any = document.get("packs", [])
    for name in names:
        if enabled and name not in packs:
            packs.append(name)
        elif not enabled and name in packs:
            packs.remove(name)
    return tomlkit.dumps(document) if "packs" in document else with_value(text, "packs", packs)


def _user_rules_path() -> Path:
    return load().rules_file


def _read(path: Path) -> str:
    return read_rule_text(path) if path.exists() else ""
