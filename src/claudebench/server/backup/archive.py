"""The backup file: a gzip-compressed tar of a manifest and the parts that it lists with their checksums."""

from __future__ import annotations

import gzip
import io
import os
import shutil
import tarfile
import tempfile
import zlib
from contextlib import contextmanager, suppress
from hashlib import sha256
from pathlib import Path
from typing import IO, TYPE_CHECKING

import msgspec

from claudebench.core.store.fsync import flush_to_disk
from claudebench.errors import InvalidBackup, SettingsError
from claudebench.server.backup.folders import sync_folder

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

FORMAT = 1
MANIFEST = "manifest.json"
MANIFEST_MAX = 2**16
CHUNK = 2**20
GZIP_LEVEL = 3  # most parts are compressed already
RATIO_MAX = 200  # unpacked size / packed size, against decompression bombs; gzip reaches 1,000 on zeros
RATIO_FROM = 64 * 2**20  # smaller backups may have any ratio
PADDING_MAX = 2**16  # after the last part
PART_BYTES_MAX = {
    "store.rdb": 2**40,
    "store.keys": 2**40,
    "record.db": 2**40,
    "record.jsonl": 2**40,
    "token": 2**12,
    "hook-token": 2**12,
    "audit.key": 2**20,
    "signed-rules.json": 2**24,
    "engine.json": 2**12,
}
"""The only files that a backup may contain, and their maximum sizes."""
REGULAR_TYPES = (tarfile.REGTYPE, tarfile.AREGTYPE)


class BackupPart(msgspec.Struct, frozen=True):
    """A file in a backup, with its size and checksum."""

    name: str
    bytes: int
    sha256: str


class StoreCopy(msgspec.Struct, frozen=True):
    """The manifest's description of the copied store.

    `kind` is `rdb` for an engine snapshot, or `keys` for a dump of single keys. `version` is the engine's version, and
    `format` the schema version. `keys` counts the dumped keys, and is 0 for a snapshot.
    """

    kind: str
    engine: str
    version: str
    format: int
    keys: int


class BackupManifest(msgspec.Struct, frozen=True, rename="camel"):
    """The contents of a backup.

    `format` is the version of the file format, and `version` the ClaudeBench version that wrote it. `record` is how the
    SQL database was copied: `sqlite`, `tables` or `none`.
    """

    format: int
    version: str
    made_at: str
    store: StoreCopy
    record: str
    parts: list[BackupPart]


class _ManifestFormat(msgspec.Struct):
    """The only field that the manifests of all formats share."""

    format: int


def describe_parts(folder: Path) -> list[BackupPart]:
    return [_describe_part(path) for path in sorted(folder.iterdir())]


def _describe_part(path: Path) -> BackupPart:
    """Return a file's entry for the backup's manifest: its name, size and SHA-256 checksum."""
    digest = sha256()
    size = 0
    with path.open("rb") as file:
        while chunk := file.read(CHUNK):
            digest.update(chunk)
            size += len(chunk)
    return BackupPart(path.name, size, digest.hexdigest())


def write(
    target: Path,
    manifest: BackupManifest,
    folder: Path,
    report_progress: Callable[[int, int | None], None],
    *,
    overwrite: bool = False,
) -> None:
    """Write a backup of the parts in a folder, which must be on the file system of the target.

    The file appears when it is complete, readable by its owner only.
    `report_progress` receives the bytes done so far and the total bytes, after each part.

    Raises:
        SettingsError: the target exists, or was created meanwhile, and `overwrite` is False.
    """
    total = sum(part.bytes for part in manifest.parts)
    done = 0
    descriptor, name = tempfile.mkstemp(dir=folder)  # new, with mode 0600
    partial_file = Path(name)
    try:
        with os.fdopen(descriptor, "wb") as file:
            with tarfile.open(fileobj=file, mode="w:gz", compresslevel=GZIP_LEVEL, format=tarfile.GNU_FORMAT) as tar:
                manifest_json = msgspec.json.encode(manifest)
                _add(tar, MANIFEST, io.BytesIO(manifest_json), len(manifest_json))
                for part in manifest.parts:
                    with (folder / part.name).open("rb") as content:
                        _add(tar, part.name, content, part.bytes)
                    done += part.bytes
                    report_progress(done, total)
            file.flush()
            flush_to_disk(file.fileno())
        _publish(partial_file, target, overwrite=overwrite)
        sync_folder(target.parent)
    finally:
        partial_file.unlink(missing_ok=True)


def check_target(target: Path, *, overwrite: bool) -> None:
    """Check that a backup can be written to a path. A symbolic link is replaced, not followed.

    Raises:
        SettingsError: the path exists and `overwrite` is False, or it is a directory or a device.
    """
    if not os.path.lexists(target):
        return
    if not target.is_symlink() and not target.is_file():
        raise SettingsError(f"{target} is not a regular file; choose another name")
    if not overwrite:
        raise _already_exists(target)


def _already_exists(target: Path) -> SettingsError:
    return SettingsError(f"{target} already exists; overwrite it with --force")


def _publish(partial_file: Path, target: Path, *, overwrite: bool) -> None:
    """Give the finished file its final name in one atomic step."""
    check_target(target, overwrite=overwrite)
    if not overwrite:
        with suppress(PermissionError, NotImplementedError):  # a file system without hard links
            try:
                os.link(partial_file, target)  # unlike a rename, this fails if the target exists
            except FileExistsError:
                raise _already_exists(target) from None
            return
    partial_file.replace(target)


def _add(tar: tarfile.TarFile, name: str, content: IO[bytes], size: int) -> None:
    entry = tarfile.TarInfo(name)
    entry.size = size
    entry.mode = 0o600
    tar.addfile(entry, content)


def read_manifest(source: Path) -> BackupManifest:
    """Return the manifest of a backup.

    Raises:
        InvalidBackup: the file is not a backup, is damaged, or was created by a newer version.
    """
    with _open_archive(source) as stream:
        return _read_manifest(source, stream)


def unpack(source: Path, folder: Path, report_progress: Callable[[int, int | None], None]) -> BackupManifest:
    """Extract the parts of a backup into a folder, verify them, and return the manifest.

    `report_progress` receives the bytes done so far and the total bytes, after each part.

    Raises:
        InvalidBackup: a part is missing, damaged, too large or not listed in the manifest.
    """
    with _open_archive(source) as stream:
        manifest = _read_manifest(source, stream)
        missing = {part.name: part for part in manifest.parts}
        total = sum(part.bytes for part in manifest.parts)
        done = 0
        _check_size(source, folder, total)
        while entry := _read_header(source, stream):
            part = missing.pop(entry.name, None)
            if part is None:
                raise InvalidBackup(f"{source} contains {entry.name[:60]!r}, which is not in its manifest")
            _extract(source, stream, entry, part, folder / part.name)
            done += part.bytes
            report_progress(done, total)
        if missing:
            raise InvalidBackup(f"{source} is incomplete: {', '.join(sorted(missing))} is missing")
        if len(stream.read(PADDING_MAX + 1)) > PADDING_MAX:  # gzip verifies its checksum at the end of the stream
            raise InvalidBackup(f"{source} has data after its end")
    sync_folder(folder)
    return manifest


def _check_size(source: Path, folder: Path, total: int) -> None:
    """Raise InvalidBackup if `total` unpacked bytes suggest a decompression bomb, or do not fit on the disk."""
    if total > max(RATIO_FROM, RATIO_MAX * source.stat().st_size):
        raise InvalidBackup(f"{source} would unpack to {total:,} bytes, which no backup of this size has")
    free = shutil.disk_usage(folder).free
    if total > free:
        raise InvalidBackup(f"{source} needs {total:,} bytes, but the disk of {folder.parent} has {free:,} left")


def _read_manifest(source: Path, stream: gzip.GzipFile) -> BackupManifest:
    """Read and validate the manifest, which is the archive's first entry. `source` is only for messages."""
    entry = _read_header(source, stream)
    if entry is None or entry.name != MANIFEST or entry.size > MANIFEST_MAX:
        raise InvalidBackup(f"{source} is not a backup: it does not begin with a manifest")
    text = b"".join(_read_content(stream, entry))
    try:
        version = msgspec.json.decode(text, type=_ManifestFormat).format
        if version < 1:
            raise InvalidBackup(f"the manifest of {source} is damaged: there is no format {version}")
        if version > FORMAT:
            raise InvalidBackup(
                f"{source} has format {version}, but this version supports {FORMAT}; "
                "run: pip install --upgrade claudebench"
            )
        manifest = msgspec.json.decode(text, type=BackupManifest)
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidBackup(f"the manifest of {source} is damaged: {error}") from None
    _check_parts(source, manifest.parts)
    return manifest


def _check_parts(source: Path, parts: list[BackupPart]) -> None:
    """Raise InvalidBackup if a manifest lists an unknown part, a part twice, or an impossible size."""
    names = [part.name for part in parts]
    if unknown := next((name for name in names if name not in PART_BYTES_MAX), None):
        raise InvalidBackup(f"the manifest of {source} lists an unknown part: {unknown[:60]!r}")
    if len(set(names)) != len(names):
        raise InvalidBackup(f"the manifest of {source} lists a part twice")
    for part in parts:
        if not 0 <= part.bytes <= PART_BYTES_MAX[part.name]:
            raise InvalidBackup(f"the manifest of {source} is damaged: {part.name} cannot have {part.bytes:,} bytes")


def _read_header(source: Path, stream: gzip.GzipFile) -> tarfile.TarInfo | None:
    """Return the header of the next entry, None at the end.

    Only regular files are accepted. `tarfile` itself would also read links and headers of unlimited size.
    """
    block = _read_exactly(stream, tarfile.BLOCKSIZE)
    if not any(block):  # a block of zeros ends a tar file
        return None
    entry = tarfile.TarInfo.frombuf(block, "utf-8", "surrogateescape")
    if entry.type not in REGULAR_TYPES or entry.size < 0:
        raise InvalidBackup(f"{source} contains {entry.name[:60]!r}, which is not a regular file")
    return entry


def _read_content(stream: gzip.GzipFile, entry: tarfile.TarInfo) -> Iterator[bytes]:
    """Yield the content of the entry whose header was just read, then advance to the next header."""
    left = entry.size
    while left:
        chunk = _read_exactly(stream, min(left, CHUNK))
        left -= len(chunk)
        yield chunk
    padding = -entry.size % tarfile.BLOCKSIZE  # tar fills up the last block
    _read_exactly(stream, padding)


def _read_exactly(stream: gzip.GzipFile, size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise EOFError("it ends too early")
    return data


def _extract(source: Path, stream: gzip.GzipFile, entry: tarfile.TarInfo, part: BackupPart, target: Path) -> None:
    """Write an entry's content to the new file `target`, and check its size and checksum against the manifest."""
    if entry.size != part.bytes:
        raise InvalidBackup(f"{part.name} in {source} is damaged: its size differs from the manifest")
    fd = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    digest = sha256()
    with os.fdopen(fd, "wb") as file:
        for chunk in _read_content(stream, entry):
            digest.update(chunk)
            file.write(chunk)
        file.flush()
        flush_to_disk(file.fileno())
    if digest.hexdigest() != part.sha256:
        raise InvalidBackup(f"{part.name} in {source} is damaged: its checksum differs from the manifest")


@contextmanager
def _open_archive(source: Path) -> Iterator[gzip.GzipFile]:
    """Open a backup as a decompressed stream. Tar and gzip errors in the block become InvalidBackup."""
    if not source.exists():
        raise SettingsError(f"{source} does not exist")
    if not source.is_file():  # it is read twice, which a pipe does not permit
        raise SettingsError(f"{source} is not a regular file")
    try:
        with gzip.open(source) as stream:
            yield stream
    except (tarfile.TarError, EOFError, zlib.error, OSError) as error:
        if isinstance(error, OSError) and error.errno:  # a system error; gzip's format errors have no errno
            raise
        raise InvalidBackup(f"{source} is not a complete backup: {error}") from None
