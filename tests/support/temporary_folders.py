"""Deletes the temporary folders of each test file that passes. Each data directory has a reserve of 16 MB.

pytest's own retention policy deletes a folder directly after its test, and then gives its path to the next test. The
server that a file's tests share would see a checkout vanish and return, and undo would take that for a move.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

import pytest

from claudebench.base.machine.files import erase

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path


@pytest.fixture(scope="session", autouse=True)
def kept_folders(tmp_path_factory: pytest.TempPathFactory) -> Iterator[set[Path]]:
    """The folders of the files in which a test has failed. All others are deleted when the session ends."""
    kept: set[Path] = set()
    yield kept
    _erase_all(set(tmp_path_factory.getbasetemp().iterdir()) - kept)


@pytest.fixture(scope="module", autouse=True)
def _folders_of_file(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, kept_folders: set[Path]
) -> Iterator[None]:
    """Empty the `tmp_path` of each test when its file has passed. Other folders may belong to the whole session."""
    base = tmp_path_factory.getbasetemp()
    earlier_folders = set(base.iterdir())
    earlier_failures = request.session.testsfailed
    yield
    folders = set(base.iterdir()) - earlier_folders
    if request.session.testsfailed > earlier_failures:
        kept_folders.update(folders)
        return
    for folder in folders:
        if folder.name.startswith("test_") and not folder.is_symlink():
            _erase_all(folder.glob("*"))  # the empty folder keeps its path from being used again


def _erase_all(paths: Iterable[Path]) -> None:
    for path in list(paths):
        with suppress(OSError):  # a detached process may still be writing there
            erase(path)
