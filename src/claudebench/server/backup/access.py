"""Keeps a restore from reviving tokens and browser sessions.

A backup does not know what was revoked after it. A token in it therefore stays valid only if the data directory that it
replaces has that token too. That directory alone is not enough, because it can be older than the backup.
"""

from __future__ import annotations

import asyncio
import secrets
import shutil
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING

import msgspec

from claudebench.core.cluster.members import MemberRole
from claudebench.core.store.address import StoreAddress
from claudebench.core.store.datadir import APPEND_ONLY, DataDir
from claudebench.core.store.fsync import flush_to_disk
from claudebench.core.store.keys import KEYS, prefix
from claudebench.core.store.schema_version import NO_WORKSPACE
from claudebench.core.store.server import EmbeddedStore
from claudebench.errors import ClaudeBenchError, InvalidBackup
from claudebench.server.backup.take import HOOK_TOKEN_FILE, TOKEN_FILE, open_connection

if TYPE_CHECKING:
    from pathlib import Path

    from claudebench.core.store.connection import Connection


class RemovedMember(msgspec.Struct):
    """A member who has no access after a restore, with the last known parameters for `member.add`."""

    name: str
    role: MemberRole
    workspaces: list[str]
    url: str = ""


@dataclass(slots=True)
class AccessReset:
    """Revokes access in a restored store. `current_members` has the stored entries in the store that is replaced."""

    current_members: list[bytes] = field(default_factory=list)
    removed: dict[str, RemovedMember] = field(default_factory=dict)

    async def apply(self, connection: Connection) -> None:
        """End all browser sessions and task tokens, and remove each member on whom the two stores disagree."""
        restored = await connection.command("HVALS", _key("people"))
        unchanged = set(restored).intersection(self.current_members)
        await connection.command("DEL", _key("people"), _key("signins"), _key("logins"))
        await connection.command("SET", _key("salt"), secrets.token_hex(16))
        for entry in (*restored, *self.current_members):  # the current role comes last, and so is reported
            try:
                member = msgspec.json.decode(entry, type=RemovedMember)
            except msgspec.DecodeError:
                raise InvalidBackup("the list of members is damaged") from None
            if entry in unchanged:
                await connection.command("HSET", _key("people"), member.name, entry)
            else:
                self.removed[member.name] = member


async def read_members(data_dir: Path, scratch: Path) -> list[bytes]:
    """Return the members' entries in an embedded store, or none if it is missing or damaged.

    The store is started on a copy in the empty folder `scratch`, because a start changes its files.
    """
    with suppress(ClaudeBenchError, OSError), DataDir(scratch) as copy:
        await asyncio.to_thread(shutil.copytree, data_dir / APPEND_ONLY, scratch / APPEND_ONLY)
        if copy.find_aof_damage():  # the damaged part may be a revocation
            return []
        store = EmbeddedStore(copy)
        await store.start()
        try:
            async with open_connection(StoreAddress(socket=str(store.socket_path))) as connection:
                return list(await connection.command("HVALS", _key("people")))
        finally:
            await store.stop()
    return []


def write_tokens(new_dir: Path, current_dir: Path, made_at: str) -> list[str]:
    """Replace the tokens of an unpacked backup by the current ones, or else by new ones. Return the new ones' files."""
    created = []
    for name in (TOKEN_FILE, HOOK_TOKEN_FILE):
        file = new_dir / name
        token = _read_valid_token(current_dir / name, file, made_at)
        if not token:
            token = secrets.token_urlsafe(32).encode()
            created.append(name)
        file.touch(mode=0o600)
        with file.open("wb", buffering=0) as opened:
            opened.write(token)
            flush_to_disk(opened.fileno())
    return created


def _read_valid_token(current: Path, restored: Path, made_at: str) -> bytes:
    """Return the current token if it is newer than the backup or equal to the backup's, and otherwise b''."""
    with suppress(OSError, ValueError):
        token = current.read_bytes().strip()
        is_newer = current.stat().st_mtime > datetime.fromisoformat(made_at).timestamp()
        if is_newer or token == restored.read_bytes().strip():
            return token
    return b""


def _key(name: str) -> str:
    return prefix(NO_WORKSPACE) + KEYS[name].tail
