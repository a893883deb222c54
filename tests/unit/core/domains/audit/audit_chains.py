"""Audit chains for tests, and manipulations of them.

Each manipulation returns the changed rows and the kinds of findings of which at least one must be reported.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import TYPE_CHECKING

import msgspec

from claudebench.core.domains.audit.hash_chain import EMPTY_HEAD, AuditHead, AuditRow, build_rows, compute_mac
from claudebench.core.domains.audit.keys import AuditKeys, key_id
from claudebench.core.domains.audit.tamper_check import AuditChainVerifier, AuditFinding
from claudebench.core.record.rows import LogEntry

if TYPE_CHECKING:
    from collections.abc import Sequence

WORKSPACE = "default"
TYPES = ("task.created", "task.claimed", "hook.decided", "security.access_denied", "x.notes.added")
Tampering = Callable[[random.Random, list[AuditRow]], tuple[list[AuditRow], set[str]]]
OF_MEMBER = b'{"member":"ada","machine":"laptop","address":"10.0.0.9"}'
COLUMNS = AuditRow.__struct_fields__


def create_keys(*texts: bytes) -> AuditKeys:
    secrets = [text.ljust(32, b".") for text in texts]
    return AuditKeys({key_id(secret): secret for secret in secrets}, source="audit.key")


KEYS = create_keys(b"the installation's")


def event(n: int) -> LogEntry:
    payload = {"id": f"t-{n}", "decision": "deny"} if n % 3 == 0 else {"id": f"t-{n}", "text": "é" * (n % 5)}
    return LogEntry(
        ms=1_772_355_600_000 + n,
        seq=n % 2,
        type=TYPES[n % len(TYPES)],
        subject=f"t-{n}",
        actor=f"worker-{n % 4}",
        at_ms=1_772_355_600_000 + n,
        payload=msgspec.json.encode(payload),
        meta=b'{"role":"operator"}' if n % 7 == 0 else OF_MEMBER if n % 5 == 4 else b"",
    )


def build_chain(count: int, keys: AuditKeys = KEYS) -> list[AuditRow]:
    return list(build_rows(keys, WORKSPACE, EMPTY_HEAD, map(event, range(count))))


def find_tampering(
    rows: Sequence[AuditRow], head: AuditHead | None, keys: AuditKeys = KEYS, batch_size: int = 0
) -> list[AuditFinding]:
    """Feed a chain in batches of `batch_size` rows, or at once, and return the findings."""
    verifier = AuditChainVerifier(keys, WORKSPACE, head=head)
    for at in range(0, len(rows), batch_size or max(1, len(rows))):
        verifier.feed(rows[at : at + (batch_size or len(rows))])
    return verifier.findings()


def alter(rng: random.Random, rows: list[AuditRow]) -> tuple[list[AuditRow], set[str]]:
    at = rng.randrange(len(rows))
    column = rng.choice(COLUMNS)
    was = getattr(rows[at], column)
    now = was + rng.choice((1, 2, 1000)) if isinstance(was, int) else _other(rng, was)
    changed = msgspec.structs.replace(rows[at], **{column: now})
    rest = [*rows[:at], changed, *rows[at + 1 :]]
    return sorted(rest, key=lambda row: row.seq), {
        "altered",
        "key",
        "inserted",
        "dropped",
        "rewritten",
        "moved",
        "ahead",
    }


def _other(rng: random.Random, text: str) -> str:
    at = rng.randrange(len(text) + 1)
    grown = f"{text[:at]}{rng.choice('aZ0 é')}{text[at:]}"
    return rng.choice((grown, text[:-1] or "x", f"{text} ", "" if text else "x"))


def drop(rng: random.Random, rows: list[AuditRow]) -> tuple[list[AuditRow], set[str]]:
    count = rng.randint(1, min(3, len(rows) - 1))
    at = rng.randrange(len(rows) - count)
    return rows[:at] + rows[at + count :], {"dropped"}


def drop_and_renumber(rng: random.Random, rows: list[AuditRow]) -> tuple[list[AuditRow], set[str]]:
    left, _ = drop(rng, rows)
    return _numbered(left), {"dropped", "altered", "cut"}


def insert(rng: random.Random, rows: list[AuditRow]) -> tuple[list[AuditRow], set[str]]:
    """Insert a forged row or a copy of a row, and renumber the rest."""
    at = rng.randrange(len(rows))
    copy = rng.choice(rows)
    forged = msgspec.structs.replace(copy, subject="t-999999", mac=rng.choice((copy.mac, "0" * 64, rows[at].mac)))
    return _numbered([*rows[:at], rng.choice((copy, forged)), *rows[at:]]), {
        "inserted",
        "altered",
        "rewritten",
    }


def append(rng: random.Random, rows: list[AuditRow]) -> tuple[list[AuditRow], set[str]]:
    copy = rng.choice(rows)
    return [*rows, msgspec.structs.replace(copy, seq=len(rows) + 1)], {"altered", "moved"}


def swap(rng: random.Random, rows: list[AuditRow]) -> tuple[list[AuditRow], set[str]]:
    a, b = rng.sample(range(len(rows)), 2)
    changed = list(rows)
    changed[a] = msgspec.structs.replace(rows[b], seq=rows[a].seq)
    changed[b] = msgspec.structs.replace(rows[a], seq=rows[b].seq)
    return changed, {"moved", "rewritten", "inserted"}


def cut_tail(rng: random.Random, rows: list[AuditRow]) -> tuple[list[AuditRow], set[str]]:
    return rows[: rng.randrange(len(rows))], {"cut"}


def rewrite_without_key(rng: random.Random, rows: list[AuditRow]) -> tuple[list[AuditRow], set[str]]:
    """Rewrite the chain with another key, under its own id or that of the real key."""
    own = create_keys(rng.randbytes(8))
    fresh = build_chain(len(rows), own)
    if rng.random() < 0.5:
        return fresh, {"key"}
    named = [msgspec.structs.replace(row, key=KEYS.current[0]) for row in fresh]
    return _signed(own.current[1], named), {"rewritten", "altered"}


def rewrite_with_key(rng: random.Random, rows: list[AuditRow]) -> tuple[list[AuditRow], set[str]]:
    at = rng.randrange(len(rows))
    changed = [*rows[:at], msgspec.structs.replace(rows[at], subject="t-0"), *rows[at + 1 :]]
    return _signed(KEYS.current[1], changed), {"rewritten"}


def rewrite_shorter_with_key(rng: random.Random, rows: list[AuditRow]) -> tuple[list[AuditRow], set[str]]:
    at = rng.randrange(len(rows))
    return _signed(KEYS.current[1], _numbered(rows[:at] + rows[at + 1 :])), {"cut"}


def _numbered(rows: list[AuditRow]) -> list[AuditRow]:
    return [msgspec.structs.replace(row, seq=seq) for seq, row in enumerate(rows, 1)]


def _signed(secret: bytes, rows: list[AuditRow]) -> list[AuditRow]:
    before = ""
    signed = []
    for row in rows:
        before = compute_mac(secret, WORKSPACE, before, row)
        signed.append(msgspec.structs.replace(row, mac=before))
    return signed


TAMPERINGS: tuple[Tampering, ...] = (
    alter,
    drop,
    drop_and_renumber,
    insert,
    append,
    swap,
    cut_tail,
    rewrite_without_key,
    rewrite_with_key,
    rewrite_shorter_with_key,
)
