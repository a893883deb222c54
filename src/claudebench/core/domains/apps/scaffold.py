"""Creates a new app from the files in `template/`."""

from __future__ import annotations

import keyword
import sys
from importlib.resources import files
from importlib.util import find_spec
from string import Template
from typing import TYPE_CHECKING

from claudebench.core.domains.apps.store import APP_NAME
from claudebench.errors import Conflict, SettingsError

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator
    from importlib.resources.abc import Traversable
    from pathlib import Path

SUFFIX = ".txt"  # keeps build tools and linters from reading the templates as code
PACKAGE = "package"  # the folder that is renamed to the app
RESERVED_NAMES = frozenset({"test", "tests", "claudebench"})


def write_app(name: str, directory: Path, domains: Collection[str]) -> list[Path]:
    """Write the template of an app into the new folder `directory / name`, and return its files.

    Raises:
        SettingsError: the name is invalid or taken. `domains` holds the reserved names.
        Conflict: the folder exists.
    """
    target = directory / name
    _check_name(name, domains)
    if target.exists():
        raise Conflict(f"{target} exists already; nothing was written")
    if find_spec(name):
        raise SettingsError(f"a module named {name!r} is already installed; choose another name")
    target.mkdir(parents=True)
    return [
        _write(target, name, parts, text)
        for parts, text in _template_files(files(__package__) / "template", parents=())
    ]


def _check_name(name: str, domains: Collection[str]) -> None:
    if not APP_NAME.match(name) or keyword.iskeyword(name):
        raise SettingsError(f"{name!r} is not a package name; use lower-case letters, digits and _, such as my_notes")
    if name in domains or name in RESERVED_NAMES | sys.stdlib_module_names:
        raise SettingsError(f"the name {name!r} is reserved; choose another one, such as my_{name}")


def _template_files(folder: Traversable, parents: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], str]]:
    """Yield the path components and the text of each template below a folder."""
    for file in sorted(folder.iterdir(), key=lambda file: file.name):
        if file.is_dir():
            yield from _template_files(file, (*parents, file.name))
        elif file.name.endswith(SUFFIX):
            yield (*parents, file.name.removesuffix(SUFFIX)), file.read_text(encoding="utf-8")


def _write(target: Path, name: str, parts: tuple[str, ...], text: str) -> Path:
    """Write one template below `target`, with the app's name filled into its path (`parts`) and its text."""
    path = target.joinpath(*(name if part == PACKAGE else part for part in parts))
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(Template(text).substitute(name=name), encoding="utf-8")
    return path
