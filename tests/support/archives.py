"""Unpacks archives. `TarFile.extractall` has a safe filter only from Python 3.11.4 on."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import tarfile
    from pathlib import Path


def unpack_files(archive: tarfile.TarFile, folder: Path, prefixes: tuple[str, ...] = ("",)) -> None:
    """Write the files of an archive whose names start with one of the prefixes to a folder."""
    for entry in archive:
        content = archive.extractfile(entry) if entry.name.startswith(prefixes) else None
        if content:
            target = folder / entry.name
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(content.read())
