"""Exports of the audit can be verified without a server."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING

import pytest
from tests.unit.core.domains.audit.audit_chains import KEYS, TAMPERINGS, WORKSPACE, build_chain, create_keys

from claudebench.core.domains.audit.export import AuditExporter, ExportFormat, verify_file
from claudebench.core.domains.audit.hash_chain import AuditChainState, AuditHead, head_of
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.core.domains.audit.hash_chain import AuditRow
    from claudebench.core.domains.audit.keys import AuditKeys

FORMS: tuple[ExportFormat, ...] = ("jsonl", "csv")


def write_export(path: Path, form: ExportFormat, rows: list[AuditRow], head: AuditHead | None) -> Path:
    with path.open("w", encoding="utf-8", newline="") as file:
        AuditExporter(file, form, WORKSPACE, AuditChainState(head)).write(rows)
    return path


def kinds(path: Path, keys: AuditKeys = KEYS) -> list[str]:
    return [each.kind for each in verify_file(path, keys, lambda _done, _total: None).findings()]


@pytest.mark.parametrize("form", FORMS)
def test_verify_intact_export(tmp_path: Path, form: ExportFormat) -> None:
    """An export verifies with its own keys, and with other keys it does not."""
    chain = build_chain(30)
    path = write_export(tmp_path / "a", form, chain, head_of(chain[-1]))

    assert kinds(path) == []
    assert set(kinds(path, create_keys(b"another's"))) == {"key"}
    assert kinds(write_export(tmp_path / "b", form, [], None)) == []


@pytest.mark.parametrize("form", FORMS)
def test_manipulated_export_is_detected(tmp_path: Path, form: ExportFormat) -> None:
    """CSV contains no head, so missing or rewritten rows at the end are not detected there."""
    needs_head = {"cut_tail", "rewrite_with_key", "rewrite_shorter_with_key"}
    for tampering in TAMPERINGS:
        if form == "csv" and tampering.__name__ in needs_head:
            continue
        for seed in range(10):
            chain = build_chain(12)
            changed, _ = tampering(random.Random(seed), chain)
            if form == "csv" and changed == chain[: len(changed)]:
                continue
            assert changed == chain or kinds(write_export(tmp_path / "a", form, changed, head_of(chain[-1])))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('{"audit":1,"workspace":"w"}\nnothing\n', "line 2"),
        ("{}\n", "line 1"),
        ("", "is empty"),
        ("a,b\n1,2\n", "line 2"),
        ("\xff", "line|read"),
    ],
)
def test_invalid_export_is_rejected(tmp_path: Path, text: str, message: str) -> None:
    """The error about an invalid file names the first wrong line."""
    path = tmp_path / "a"
    path.write_text(text, encoding="latin-1")

    with pytest.raises(SettingsError, match=message):
        kinds(path)
