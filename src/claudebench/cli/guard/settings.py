"""Shows and changes the mode of the guard and its rule packs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, get_args

from claudebench.cli import output
from claudebench.cli.guard.rules import load_rules, print_load_error
from claudebench.cli.guard.user_rules import change_user_rules, read_user_rules, with_packs, with_value
from claudebench.errors import NotFound, SettingsError, nearest
from claudebench.guard.model import Mode
from claudebench.guard.rules.rule_layers import pack_description, pack_file, pack_names

if TYPE_CHECKING:
    from pathlib import Path

ACTIONS = {"enable": True, "disable": False}
EFFECTS: dict[Mode, str] = {
    "standard": "commands that the guard cannot check are allowed with a warning",
    "strict": "commands that the guard cannot check need your approval",
}


def show_mode(cwd: Path, *, json: bool) -> None:
    effective = load_rules(cwd)
    mode = effective.rules.mode
    own = read_user_rules().mode or "standard"
    if json:
        output.print_json({"mode": mode, "yours": own})
        return
    output.print_text(f"{mode}: {EFFECTS[mode]}")
    if mode != own:
        output.print_note(f"a rules file of this repository sets this mode; yours is {own}")
    print_load_error(effective)


def set_mode(mode: str, cwd: Path, *, json: bool) -> None:
    if mode not in EFFECTS:
        raise SettingsError(f"{mode!r} is no mode; use {' or '.join(get_args(Mode))}")
    path = change_user_rules(lambda text: with_value(text, "mode", mode))
    show_mode(cwd, json=json)
    output.print_note(f"saved in {path}")


def show_packs(cwd: Path, *, json: bool) -> None:
    """Print all rule packs, and whether they apply in a directory."""
    effective = load_rules(cwd)
    enabled = {name for layer in effective.layers for name in layer.file.packs}
    packs: list[dict[str, Any]] = [
        {"name": name, "enabled": name in enabled, "rules": len(pack_file(name).rules), "for": pack_description(name)}
        for name in pack_names()
    ]
    if json:
        output.print_json({"packs": packs})
        return
    rows = [(each["name"], "on" if each["enabled"] else "off", each["rules"], each["for"]) for each in packs]
    output.print_table(("pack", "state", "rules", "for"), rows)
    print_load_error(effective)


def switch_packs(action: str, names: list[str], cwd: Path, *, json: bool) -> None:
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
    for layer in [] if ACTIONS[action] else load_rules(cwd).layers:
        for name in sorted({*names} & {*layer.file.packs}):
            output.print_note(f"{name} stays on here, because {layer.path} enables it")
