"""Export of the audit as JSON lines or CSV. Anyone who has the key file can verify an export without a server.

The first JSON line contains the workspace, the head and the key ranges. CSV has only the workspace, in each row.
Therefore the verification of a CSV file cannot detect that rows at the end are missing, or that a row names a lost key
that was not in use when the row was written.

A workspace's audit is a chain of signed rows. Its *head* is the store's copy of the newest row's number (`seq`) and
signature (`mac`). A *key range* records which key signed which rows.
"""

from __future__ import annotations

import csv
from typing import TYPE_CHECKING, Any, Literal

import msgspec

from claudebench.core.domains.audit.hash_chain import AuditChainState, AuditHead, AuditKeyRange, AuditRow
from claudebench.core.domains.audit.tamper_check import AuditChainVerifier
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path
    from typing import TextIO

    from claudebench.core.domains.audit.keys import AuditKeys

ExportFormat = Literal["jsonl", "csv"]
FORMAT = 1
COLUMNS = ("workspace", *AuditRow.__struct_fields__)
CSV_FIELD_MAX = 1_048_576
ROWS_PER_REPORT = 1_000


class ExportHeader(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """The first line of an export as JSON lines. `audit` is the version of the format."""

    audit: int
    workspace: str
    head: AuditHead | None = None
    key_ranges: tuple[AuditKeyRange, ...] = ()


_decode_row = msgspec.json.Decoder(AuditRow).decode


class AuditExporter:
    """Writes audit rows to a file as JSON lines or CSV."""

    def __init__(self, file: TextIO, format_: ExportFormat, workspace: str, chain: AuditChainState) -> None:
        """Write the header to `file`."""
        self._file = file
        self._workspace = workspace
        self._csv_writer: Any = csv.writer(file) if format_ == "csv" else None
        if self._csv_writer:
            self._csv_writer.writerow(COLUMNS)
        else:
            self._write_line(ExportHeader(FORMAT, workspace, chain.head, chain.key_ranges))

    def write(self, rows: list[AuditRow]) -> None:
        """Append rows to the export, as CSV with the workspace in the first column, or as JSON lines."""
        for row in rows:
            if self._csv_writer:
                self._csv_writer.writerow(
                    (self._workspace, *(getattr(row, name) for name in AuditRow.__struct_fields__))
                )
            else:
                self._write_line(row)

    def _write_line(self, value: msgspec.Struct) -> None:
        self._file.write(f"{msgspec.json.encode(value).decode()}\n")


def verify_file(path: Path, keys: AuditKeys, report_progress: Callable[[int, int | None], None]) -> AuditChainVerifier:
    """Verify an export. `report_progress` receives the number of checked rows, and of all rows if it is known.

    Raises:
        SettingsError: the file is unreadable, or a line is invalid.
    """
    try:
        with path.open(encoding="utf-8", newline="") as file:
            first_character = file.read(1)
            if not first_character:
                raise SettingsError(f"{path} is empty; it is not an export of the audit")
            file.seek(0)
            header, rows = _read_json_lines(file) if first_character == "{" else _read_csv(file)
            verifier = AuditChainVerifier(keys, header.workspace, head=header.head, key_ranges=header.key_ranges)
            for row in rows:
                verifier.feed([row])
                if verifier.row_count % ROWS_PER_REPORT == 0:
                    report_progress(verifier.row_count, header.head.seq if header.head else None)
    except (UnicodeDecodeError, OSError) as error:
        raise SettingsError(f"{path} cannot be read: {error}") from None
    return verifier


def _read_json_lines(file: TextIO) -> tuple[ExportHeader, Iterator[AuditRow]]:
    """Return an export's header, and an iterator that reads its rows while the file is open."""
    try:
        header = msgspec.json.decode(file.readline(), type=ExportHeader)
    except msgspec.DecodeError as error:
        raise _invalid_line(file, number=1, reason=error) from None

    def rows() -> Iterator[AuditRow]:
        """Yield the audit rows of the JSON lines that follow the header line."""
        for number, line in enumerate(file, 2):
            try:
                yield _decode_row(line)
            except msgspec.DecodeError as error:
                raise _invalid_line(file, number, error) from None

    return header, rows()


def _read_csv(file: TextIO) -> tuple[ExportHeader, Iterator[AuditRow]]:
    """Return a header made from the first row's workspace, and an iterator that reads and validates all rows."""
    csv.field_size_limit(CSV_FIELD_MAX)
    workspace = next(csv.DictReader(file), {}).get("workspace") or ""
    file.seek(0)

    def rows() -> Iterator[AuditRow]:
        """Yield the audit rows of the CSV file, and raise at one that is malformed or from another workspace."""
        for number, line in enumerate(csv.DictReader(file), 2):
            has_columns = set(line) == set(COLUMNS)
            is_truncated = None in line.values()
            if not has_columns or is_truncated or not line["seq"].isdigit():
                raise _invalid_line(file, number, "it does not have the columns of an export")
            if line.pop("workspace") != workspace:
                raise _invalid_line(file, number, "it belongs to another workspace than the first row")
            yield AuditRow(**{**line, "seq": int(line["seq"])})  # type: ignore[arg-type]

    return ExportHeader(FORMAT, workspace), rows()


def _invalid_line(file: TextIO, number: int, reason: object) -> SettingsError:
    return SettingsError(f"{file.name}, line {number} is invalid: {reason}")
