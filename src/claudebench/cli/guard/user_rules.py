"""Changes the user's rules file, whose comments stay. Servers apply a change within a second."""

from __future__ import annotations

import fcntl
import os
import stat
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

import tomlkit

from claudebench.agents.setup.settings_files import replace_file
from claudebench.errors import SettingsError
from claudebench.guard.rules.rule_file import FILE_BYTES_MAX, parse_rule_file
from claudebench.guard.rules.rule_layers import RuleLayer, compose
from claudebench.guard.rules.rule_loader import RuleLoader, read_rule_text
from claudebench.settings import load

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

    from claudebench.guard.rules.rule_file import RuleFile
    from claudebench.guard.rules.rule_set import RuleSet

NEW_FILE_MODE = 0o600


def read_user_rules() -> RuleFile:
    """Return the entries of the user's rules file.

    Raises:
        SettingsError: the file is invalid.
    """
    path = _path()
    return parse_rule_file(_read(path), str(path))


def load_user_rules() -> RuleSet:
    """Return the rules that apply outside of repositories."""
    return RuleLoader(_path()).load_sync(None).rules


def change_user_rules(change: Callable[[str], str]) -> Path:
    """Replace the text of the user's rules file, and return its path.

    Raises:
        SettingsError: the old or the new text is invalid, or the file cannot be written.
    """
    path = _path()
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
        fcntl.flock(fd, fcntl.LOCK_EX)
        yield
    finally:
        os.close(fd)


def _changed_text(path: Path, change: Callable[[str], str]) -> str:
    before = _read(path)
    parse_rule_file(before, str(path))
    after = change(before)
    compose([RuleLayer(str(path), parse_rule_file(after, str(path)), may_loosen=True)])
    if len(after.encode()) > FILE_BYTES_MAX:
        raise SettingsError(f"{path}: would be larger than {FILE_BYTES_MAX} bytes; remove some rules")
    return after


def with_value(text: str, key: str, value: Any) -> str:
    """Return the text of a rules file with another value of `mode` or `packs`."""
    document = tomlkit.parse(text)
    if key in document:
        document[key] = value
        return tomlkit.dumps(document)
    # `tomlkit` would put a new key between the first table and its comment
    line = f"{key} = {tomlkit.item(value).as_string()}\n"
    return line + (text if not text or {"mode", "packs"} & {*document} else f"\n{text}")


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


def _path() -> Path:
    return load().rules_file


def _read(path: Path) -> str:
    return read_rule_text(path) if path.exists() else ""
