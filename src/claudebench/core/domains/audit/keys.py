"""The key file of the audit: one key per line. The last one signs new rows, the others verify older rows.

A key is written as 64 hexadecimal digits. The line `<id> lost` declares that a key is lost: rows that were signed with
it are reported as `unchecked`. The id of a key is part of its hash, so it is not secret.
"""

from __future__ import annotations

import os
import re
import secrets
import stat
import tempfile
from contextlib import suppress
from dataclasses import dataclass, field
from hashlib import sha256
from pathlib import Path

from claudebench.core.store.fsync import flush_to_disk
from claudebench.errors import SettingsError

AUDIT_KEY_FILE = "audit.key"
KEYS_MAX = 64
OTHERS_ACCESS = stat.S_IRWXG | stat.S_IRWXO
_KEY = re.compile(r"[0-9a-f]{64}")
_LOST = re.compile(r"([0-9a-f]{16}) lost")


@dataclass(frozen=True, slots=True)
class AuditKeys:
    """The keys by id, the current one last, and the ids of lost keys. `source` is the path of the file."""

    secrets: dict[str, bytes] = field(repr=False)
    lost: frozenset[str] = frozenset()
    source: str = ""

    @property
    def current(self) -> tuple[str, bytes]:
        """The id and the secret of the key that signs new rows."""
        key_id = next(reversed(self.secrets))
        return key_id, self.secrets[key_id]

    def get(self, key_id: str) -> tuple[str, bytes]:
        """Return the id and the secret of a key, or the current key if it is unknown."""
        secret = self.secrets.get(key_id)
        return (key_id, secret) if secret else self.current

    def knows(self, key_id: str) -> bool:
        return key_id in self.secrets or key_id in self.lost


def key_id(secret: bytes) -> str:
    return sha256(b"claudebench audit key\0" + secret).hexdigest()[:16]


def read_keys(path: Path) -> AuditKeys:
    """Read a key file.

    Raises:
        SettingsError: the file is unreadable or invalid, or other users have access to it.
    """
    try:
        if path.stat().st_mode & OTHERS_ACCESS:
            raise SettingsError(f"other users can access the audit key; run: chmod 600 {path}")
        lines = path.read_text(encoding="ascii").split("\n")
    except UnicodeDecodeError:
        raise SettingsError(f"{path} is not an audit key file: it is not text") from None
    except OSError as error:
        raise SettingsError(f"the audit key file {path} cannot be read: {error.strerror}") from None
    return _parse_keys(path, [(number, line.strip()) for number, line in enumerate(lines, 1) if line.strip()])


def load_or_create_keys(path: Path) -> AuditKeys:
    """Read a key file. If it does not exist, create it with one new key."""
    if not path.exists():
        fd, temporary = tempfile.mkstemp(prefix=f"{path.name}.", dir=path.parent)
        with os.fdopen(fd, "w") as file:
            file.write(f"{secrets.token_hex(32)}\n")
            file.flush()
            flush_to_disk(fd)
        with suppress(FileExistsError):
            os.link(temporary, path)  # unlike a rename, this cannot replace a key that another server has created
        Path(temporary).unlink()
    return read_keys(path)


def _parse_keys(path: Path, lines: list[tuple[int, str]]) -> AuditKeys:
    """Parse a key file's non-empty lines, each with its line number. Lines beyond `KEYS_MAX` are ignored."""
    keys: dict[str, bytes] = {}
    lost: set[str] = set()
    for number, line in lines[:KEYS_MAX]:
        if match := _LOST.fullmatch(line):
            lost.add(match[1])
        elif _KEY.fullmatch(line):
            secret = bytes.fromhex(line)
            keys.pop(key_id(secret), None)  # a repeated key counts where it is listed last
            keys[key_id(secret)] = secret
        else:
            raise SettingsError(f"{path}, line {number}: expected a key (64 hexadecimal digits) or `<id> lost`")
    if not keys:
        raise SettingsError(f"{path} contains no key; restore it from a backup, or delete it to create a new key")
    return AuditKeys(keys, frozenset(lost), str(path))
