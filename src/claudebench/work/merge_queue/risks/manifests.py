"""Parses and compares manifests such as `package.json`, so that layout and escapes cannot hide an edit."""

from __future__ import annotations

import configparser
import json
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING

import tomli

from claudebench.work.git.diffs import ABSENT_MODE
from claudebench.work.merge_queue.risks.rules import fold_path

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from claudebench.work.git.diffs import FileDiff

MANIFEST_BYTES_MAX = 500_000
KEY_DEPTH_MAX = 6
KEY_LENGTH_MAX = 200


def parse_manifest(path: str, content: bytes | None) -> dict[str, object] | None:
    """Return the top table of a JSON, TOML or INI file, or None if it is unread or invalid."""
    if content is None:
        return None
    try:
        text = content.decode("utf-8-sig")
        if fold_path(path).endswith(".toml"):
            return tomli.loads(text)
        if fold_path(path).endswith(".json"):
            document = json.loads(text)
            return document if isinstance(document, dict) else None
        parser = configparser.ConfigParser(interpolation=None)
        parser.read_string(text)
        return {name: dict(section) for name, section in parser.items()}
    except (ValueError, RecursionError, configparser.Error):
        return None


def list_changed_keys(file: FileDiff, contents: Mapping[str, bytes]) -> list[str] | None:
    """Return the dotted keys of a manifest's changed tables and values, or None if it cannot be parsed."""
    old = {} if file.old_mode == ABSENT_MODE else parse_manifest(file.old_path, contents.get(file.old_blob))
    new = {} if file.mode == ABSENT_MODE else parse_manifest(file.path, contents.get(file.blob))
    if old is None or new is None:
        return None
    if file.old_path != file.path:  # all settings leave one place, and take effect in another
        return [*_compare(old, {}), *_compare({}, new)]
    return list(_compare(old, new))


def select_keys(keys: list[str], patterns: list[str]) -> list[str]:
    """Return the keys that match a pattern."""
    return [key for key in keys if any(fnmatchcase(key, pattern) for pattern in patterns)]


def _compare(old: object, new: object, parents: tuple[str, ...] = ()) -> Iterator[str]:
    old_table = old if isinstance(old, dict) else {}
    new_table = new if isinstance(new, dict) else {}
    for name in old_table | new_table:
        if old_table.get(name) != new_table.get(name):
            key = (*parents, name[:KEY_LENGTH_MAX])
            yield ".".join(key)
            if len(key) < KEY_DEPTH_MAX:
                yield from _compare(old_table.get(name), new_table.get(name), key)
