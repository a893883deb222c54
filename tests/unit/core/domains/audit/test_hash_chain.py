"""The hash chain, its keys and the detection of manipulated rows."""

from __future__ import annotations

import json
import random
import stat
from itertools import pairwise
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.support.tables import for_each_row
from tests.unit.core.domains.audit.audit_chains import (
    KEYS,
    TAMPERINGS,
    WORKSPACE,
    Tampering,
    build_chain,
    create_keys,
    event,
    find_tampering,
)

from claudebench.core.domains.audit.hash_chain import (
    AHEAD_MAX,
    DETAIL_MAX,
    EMPTY_HEAD,
    AuditKeyRange,
    AuditRow,
    build_rows,
    encode_detail,
    head_of,
)
from claudebench.core.domains.audit.keys import AuditKeys, load_or_create_keys, read_keys
from claudebench.core.domains.audit.tamper_check import AuditChainVerifier, AuditFinding
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from pathlib import Path

ROUNDS = 100


def test_rows_depend_only_on_events() -> None:
    """The same events give the same chain, however they are divided into batches."""
    head = EMPTY_HEAD
    pieces = []
    for at in range(0, 50, 7):
        batch = list(
            build_rows(create_keys(b"the installation's"), WORKSPACE, head, map(event, range(at, min(at + 7, 50))))
        )
        pieces += batch
        head = head_of(batch[-1])

    assert pieces == build_chain(50)
    assert len({row.mac for row in pieces}) == 50


def test_a_secret_is_masked_anywhere_in_a_batch() -> None:
    """The only secret of a batch is masked in the detail and the outcome, whichever event has it."""
    token = "ghp_" + "a1B2" * 9
    for at in range(70):
        events = [event(n) for n in range(70)]
        payload = msgspec.json.encode({"decision": token})
        events[at] = msgspec.structs.replace(events[at], type="vote.cast", payload=payload)
        row = list(build_rows(KEYS, WORKSPACE, EMPTY_HEAD, events))[at]
        assert (row.outcome, row.detail) == ("***", '{"decision":"***"}')


def test_rows_without_a_caller_keep_their_signature() -> None:
    """A row without a member, a machine and an address is signed without these columns."""
    *_, former, of_member = build_chain(5)

    assert former.mac == "5da195a0f459e50feb2093d86b4b758e6b3ceabbbf6743cacf408492b8c48aad"
    assert (of_member.member, of_member.machine, of_member.address) == ("ada", "laptop", "10.0.0.9")


def test_chain_of_another_workspace_is_rejected() -> None:
    """The chain of one workspace is not valid in another."""
    verifier = AuditChainVerifier(KEYS, "other")
    verifier.feed(build_chain(3))

    assert [each.kind for each in verifier.findings()] == ["rewritten"]


@for_each_row("tampering", TAMPERINGS)
def test_manipulation_is_detected(tampering: Tampering) -> None:
    """Every kind of manipulation of the table is reported."""
    for seed in range(ROUNDS):
        rng = random.Random(f"{tampering.__name__} {seed}")
        chain = build_chain(rng.choice((2, 3, 8, 40)))
        changed, kinds = tampering(rng, chain)
        if changed == chain:
            continue
        found = find_tampering(changed, head_of(chain[-1]), batch_size=rng.choice((0, 1, 5)))

        assert found, f"seed {seed}: {changed} for {chain}"
        assert kinds & {each.kind for each in found}, f"seed {seed}: {found}"


def test_no_findings_after_crash() -> None:
    """A crash between the commit of a batch and the update of the head causes no findings."""
    rng = random.Random(5)
    alarms = []
    for _ in range(ROUNDS):
        chain = build_chain(120)
        sizes = [rng.randint(1, 9) for _ in range(12)]
        ends = [sum(sizes[:at]) for at in range(13)]
        for noted, committed in pairwise(ends):
            for end in (noted, committed):
                head = head_of(chain[end - 1]) if end else None
                alarms += find_tampering(chain[:committed], head, batch_size=rng.choice((0, 1, 7)))

    assert not alarms


def test_head_can_be_one_batch_behind() -> None:
    """A head that is one batch behind is valid; one more row is a finding."""
    chain = build_chain(AHEAD_MAX + 10)

    assert not find_tampering(chain, head_of(chain[9]))
    assert [(each.kind, each.seq) for each in find_tampering(chain, head_of(chain[8]))] == [("ahead", 10)]
    assert not find_tampering(chain[:AHEAD_MAX], None)
    assert [each.kind for each in find_tampering(chain, None)] == ["headless"]


def test_findings_name_the_rows() -> None:
    """A finding names the first and the last row that it concerns."""
    chain = build_chain(20)
    head = head_of(chain[-1])
    altered = [*chain[:6], msgspec.structs.replace(chain[6], actor="nobody"), *chain[7:]]
    swapped = list(chain)
    swapped[3], swapped[9] = (msgspec.structs.replace(chain[a], seq=b + 1) for a, b in ((9, 3), (3, 9)))
    forged = msgspec.structs.replace(chain[4], seq=5, subject="t-0")
    inserted = [*chain[:4], forged, *(msgspec.structs.replace(row, seq=row.seq + 1) for row in chain[4:])]

    def places(found: list[AuditFinding]) -> list[tuple[str, int, int]]:
        return [(each.kind, each.seq, each.to) for each in found]

    assert places(find_tampering(altered, head)) == [("altered", 7, 7)]
    assert places(find_tampering(chain[:4] + chain[6:], head)) == [("dropped", 5, 6)]
    assert places(find_tampering(swapped, head)) == [("moved", 4, 4), ("moved", 10, 10)]
    assert places(find_tampering(chain[:15], head)) == [("cut", 16, 20)]
    assert ("inserted", 5, 5) in places(find_tampering(inserted, head))


def test_unknown_key_is_reported() -> None:
    """Rows signed with an unknown key are reported with the id of that key."""
    chain = build_chain(5)
    other = create_keys(b"another's")

    found = find_tampering(chain, head_of(chain[-1]), other)

    assert {each.kind for each in found} == {"key"}
    assert KEYS.current[0] in found[0].message


def test_key_rotation() -> None:
    """Rows signed with the previous key are valid, unless that key is missing."""
    both = create_keys(b"the installation's", b"the next")
    first = build_chain(5)
    chain = [*first, *build_rows(both, WORKSPACE, head_of(first[-1]), map(event, range(5, 9)))]
    only = create_keys(b"the next")

    assert not find_tampering(chain, head_of(chain[-1]), both)
    assert [(each.kind, each.seq, each.to) for each in find_tampering(chain, head_of(chain[-1]), only)] == [
        ("key", 1, 5)
    ]
    lost = AuditKeys(only.secrets, frozenset({KEYS.current[0]}))
    assert [(each.kind, each.to) for each in find_tampering(chain, head_of(chain[-1]), lost)] == [("unchecked", 5)]


def rotated() -> tuple[list[AuditRow], AuditKeys, list[AuditKeyRange]]:
    """Return a chain with three keys, the keys without the second one, which is lost, and the key ranges."""
    texts = [b"the first", b"the second", b"the third"]
    chain: list[AuditRow] = []
    for at, (first, end) in enumerate(pairwise((0, 10, 20, 40))):
        signing = create_keys(*texts[: at + 1])
        chain += build_rows(
            signing, WORKSPACE, head_of(chain[-1]) if chain else EMPTY_HEAD, map(event, range(first, end))
        )
    known = create_keys(texts[0], texts[2])
    lost = create_keys(texts[1]).current[0]
    key_ranges = [AuditKeyRange(seq, chain[seq - 1].key) for seq in (1, 11, 21)]
    return chain, AuditKeys(known.secrets, frozenset({lost})), key_ranges


def kinds(
    rows: list[AuditRow], keys: AuditKeys, key_ranges: list[AuditKeyRange], batch_size: int
) -> list[tuple[str, int, int]]:
    verifier = AuditChainVerifier(keys, WORKSPACE, head=head_of(rotated()[0][-1]), key_ranges=key_ranges)
    for at in range(0, len(rows), batch_size):
        verifier.feed(rows[at : at + batch_size])
    return [(each.kind, each.seq, each.to) for each in verifier.findings()]


def test_lost_key_outside_its_range_is_detected() -> None:
    """Rows that claim a lost key are accepted only where that key was in use."""
    chain, keys, key_ranges = rotated()
    lost = chain[10].key
    assert kinds(chain, keys, key_ranges, 7) == [("unchecked", 11, 20)]
    rng = random.Random(4)
    for _ in range(ROUNDS):
        first = rng.choice((1, 5, 10, 21, rng.randint(22, 40)))
        end = rng.randint(first, 10 if first < 11 else 40)
        claimed = [
            msgspec.structs.replace(row, key=lost, subject="t-0") if first <= row.seq <= end else row for row in chain
        ]
        found = kinds(claimed, keys, key_ranges, rng.choice((1, 7, 40)))
        assert ("key", first, end) in found, f"{first} to {end}: {found}"
        assert ("unchecked", 11, 20) in found


def test_reappearing_lost_key_is_detected_without_key_ranges() -> None:
    """A lost key that appears again later in the chain is reported."""
    chain, keys, _ = rotated()
    claimed = [*chain[:29], msgspec.structs.replace(chain[29], key=chain[10].key, actor="nobody"), *chain[30:]]

    assert kinds(claimed, keys, [], 40) == [("unchecked", 11, 20), ("key", 30, 30)]
    last = [*chain[:39], msgspec.structs.replace(chain[39], key="0" * 16)]
    assert ("rewritten", 40, 40) in kinds(last, keys, [], 40)


@pytest.mark.parametrize("name", ["password", "apiKey", "api_key", "Authorization", "accessToken", "client_secret"])
def test_secrets_are_masked(name: str) -> None:
    """The audit does not contain the values of secret fields, even if their names are escaped."""
    spelt = "".join(f"\\u{ord(each):04x}" for each in name)
    for written in (name, spelt):
        shown = encode_detail(b'{"metadata":{"list":[{"' + written.encode() + b'":"hunter2"}]},"id":"t-1"}')

        assert "hunter2" not in shown
        assert json.loads(shown)["id"] == "t-1"


def test_detail_length_is_limited() -> None:
    """Short payloads without secrets are kept unchanged, spaces included."""
    deep = b'{"a":' * 500 + b"1" + b"}" * 500
    wide = json.dumps({"items": [{"text": "x" * 1000}] * 1000}).encode()
    many = json.dumps({f"m{n}": "x" * 150 for n in range(3000)}).encode()

    for payload in (deep, wide, many, b'{"password":"\\ud800"}', b"null", b"[]"):
        assert len(encode_detail(payload).encode()) <= DETAIL_MAX
        json.loads(encode_detail(payload))
    assert encode_detail(b'{"id":"t-1",  "text":"kept"}') == '{"id":"t-1",  "text":"kept"}'


def test_detail_of_long_payload_keeps_short_fields() -> None:
    """The detail of a long payload keeps its short fields and counts the others."""
    lost = [{"id": f"1772355600000-{n}", "type": "task.created", "subject": f"t-{n}"} for n in range(57)]
    payload = json.dumps({"from": "1-0", "to": "2-0", "total": 57, "lost": lost, "apiKey": "hunter2"}).encode()

    detail = json.loads(encode_detail(payload))
    kept = {name: detail[name] for name in ("from", "to", "total", "lost", "apiKey", "bytes")}
    counted = {"lost": "... (57 items)", "apiKey": "***", "bytes": len(payload)}
    assert kept == {"from": "1-0", "to": "2-0", "total": 57} | counted
    assert encode_detail(payload) == encode_detail(payload)


def test_key_file_is_created_once_with_private_mode(tmp_path: Path) -> None:
    """The key file is created once, and only its owner can read it."""
    made = load_or_create_keys(tmp_path / "audit.key")

    assert load_or_create_keys(tmp_path / "audit.key") == made
    assert stat.S_IMODE((tmp_path / "audit.key").stat().st_mode) == 0o600
    assert made.current[1].hex() not in repr(made)


@pytest.mark.parametrize(
    ("text", "message"),
    [("", "contains no key"), ("hello\n", "line 1"), (f"{'0' * 64}\n{'g' * 64}", "line 2"), ("é", "not text")],
)
def test_invalid_key_file_is_rejected(tmp_path: Path, text: str, message: str) -> None:
    """An invalid key file is an error."""
    path = tmp_path / "audit.key"
    path.touch(mode=0o600)
    path.write_text(text)

    with pytest.raises(SettingsError, match=message):
        read_keys(path)


def test_key_file_readable_by_others_is_rejected(tmp_path: Path) -> None:
    """A key file that other users can read is an error."""
    path = tmp_path / "audit.key"
    load_or_create_keys(path)
    path.chmod(0o640)

    with pytest.raises(SettingsError, match="chmod 600"):
        read_keys(path)
    with pytest.raises(SettingsError, match="cannot be read"):
        read_keys(tmp_path / "none")
