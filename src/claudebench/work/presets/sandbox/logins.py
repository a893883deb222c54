"""Shares an agent's login between the user and all sandboxes, none of which can write the user's file.

A refresh token works only once, so all sandboxes use one copy, as the agent's sessions outside use one file. While an
agent runs, a three-way merge takes refreshed tokens from the copy to the user's file, and any change of that file to
the copy. The copy and the merge base are files, so the next run completes a merge that a killed worker has missed.
"""

from __future__ import annotations

import json
import os
import re
import time
from contextlib import contextmanager, suppress
from hashlib import sha256
from threading import Event, Thread
from typing import TYPE_CHECKING

from claudebench.base.machine.file_locks import open_locked, try_to_lock
from claudebench.base.machine.files import erase, open_regular
from claudebench.work.presets.sandbox.storage import PRIVATE_FILE, PRIVATE_FOLDER

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from claudebench.agents.setup.json_settings import Json
    from claudebench.work.presets.sandbox.needs import LoginFile

MERGE_INTERVAL_S = 0.1
WRITE_WITHIN_S = 2  # an agent that writes in place first empties the file
FILE_BYTES_MAX = 1_048_576
TIME_MAX_MS = 2**53
BACKUP_SUFFIX = ".before-sandbox"
REFRESHED_FIELDS = frozenset({
    "accessToken", "refreshToken", "expiresAt", "refreshTokenExpiresAt",  # Claude Code
    "access_token", "refresh_token", "id_token", "last_refresh",  # Codex
    "access", "refresh", "expires",  # OpenCode
})  # fmt: skip
_TEXT_FORMS = (
    re.compile(r"\d{4}-\d\d-\d\dT[\d:.+Z-]{8,30}", re.ASCII),
    re.compile(r"eyJ[\w-]+\.eyJ[\w-]+\.[\w-]+", re.ASCII),  # a JSON Web Token
)
_TOKEN = re.compile(r"[\w.~+/=:-]{16,16384}", re.ASCII)


class SharedLogin:
    """A login and its copy for sandboxes, which is stored in `folder`. The copy and its parent are hostile."""

    def __init__(self, login: LoginFile, folder: Path) -> None:
        self._login = login
        self._folder = folder
        self._base = folder / "base.json"
        self.copy = folder / "shared" / login.path.name

    @contextmanager
    def in_use(self) -> Iterator[None]:
        """Keep the copy and the user's file merged during the block. The last run that ends deletes the copy."""
        with open_locked(self._folder / "runs.lock", shared=True) as runs_lock:
            self.merge()
            has_ended = Event()
            thread = Thread(target=self._merge_until, args=(has_ended,), daemon=True)
            thread.start()
            try:
                yield
            finally:
                has_ended.set()
                thread.join()
                with suppress(OSError, ValueError):  # the copy then stays for the next run's merge
                    is_last_run = try_to_lock(runs_lock)
                    self.merge()
                    if is_last_run:
                        self._base.unlink()
                        erase(self.copy.parent)

    def _merge_until(self, has_ended: Event) -> None:
        while not has_ended.wait(MERGE_INTERVAL_S):
            with suppress(OSError, ValueError):  # such as a file that is being written
                self.merge()

    def merge(self) -> None:
        """Save tokens that a sandbox has refreshed, and reset everything else in the copy to the user's login."""
        with open_locked(self._folder / "merge.lock"):
            self.copy.parent.mkdir(exist_ok=True)
            self.copy.parent.chmod(PRIVATE_FOLDER)
            copy = self._read_copy()
            if copy is None:
                return
            base = _read(self._base)
            original = _read(self._login.path)
            merged = _merge_tokens(original, base, copy)
            if merged != original:
                self._save(original, merged)
            shared = {key: value for key, value in merged.items() if self._login.part in ("", key)}
            if shared != copy:
                self._write_copy(shared)
            if shared != base:
                _replace(self._base, shared)

    def _save(self, original: Json, merged: Json) -> None:
        """Write the user's file. Only the vendor can recognise an invented token, so keep the earlier login too."""
        path = self._login.path
        last_saved = self._folder / "saved.json"
        # Repeated changes from a sandbox must not replace the last login that is known to be the user's.
        if _read(last_saved) != _fingerprint(original):
            _replace(path.with_name(path.name + BACKUP_SUFFIX), original)
        _replace(last_saved, _fingerprint(merged))
        _replace(path.resolve(), merged)

    def _read_copy(self) -> Json | None:
        """Return the copy's content, {} if it is missing or junk, or None while an agent writes it."""
        with suppress(OSError, ValueError, RecursionError), open(self.copy, "rb", opener=open_regular) as file:
            data = file.read(FILE_BYTES_MAX)
            if not data and abs(time.time() - os.fstat(file.fileno()).st_mtime) < WRITE_WITHIN_S:
                return None
            content = json.loads(data)
            if isinstance(content, dict):
                return content
        return {}

    def _write_copy(self, content: Json) -> None:
        staged = self._folder / "staged.json"  # where no sandbox can plant a link
        _replace(staged, content)
        if os.path.isdir(self.copy):  # noqa: PTH112 - pathlib raises for some links
            erase(self.copy)
        staged.replace(self.copy)


def _merge_tokens(original: Json, base: Json, copy: Json) -> Json:
    """Return the user's login with the tokens that have changed in the copy since `base`. The user's changes win."""
    merged = dict(original)
    for key, value in original.items():
        if all(isinstance(version.get(key), dict) for version in (original, base, copy)):
            merged[key] = _merge_tokens(value, base[key], copy[key])
    fields = REFRESHED_FIELDS & original.keys() & base.keys()
    changes = {name: copy[name] for name in fields & copy.keys() if copy[name] != base[name]}
    # Claude Code empties its tokens if they are refused, as they are after a sandbox has used the refresh token.
    has_newer_login = any(original[name] and original[name] != base[name] for name in fields)
    if not has_newer_login and all(_has_same_form(value, base[name]) for name, value in changes.items()):
        merged |= changes
    return merged


def _has_same_form(new: object, old: object) -> bool:
    """Whether a value could be the successor of a token or a time."""
    if isinstance(old, str):
        form = next((form for form in _TEXT_FORMS if form.fullmatch(old)), _TOKEN)
        return isinstance(new, str) and bool(form.fullmatch(new))
    return isinstance(new, int | float) and 1 < new < TIME_MAX_MS


def _fingerprint(login: Json) -> Json:
    return {"sha256": sha256(json.dumps(login, sort_keys=True).encode()).hexdigest()}


def _read(path: Path) -> Json:
    try:
        return dict(json.loads(path.read_bytes()))
    except FileNotFoundError:
        return {}
    except (ValueError, TypeError):
        raise ValueError(f"{path} is damaged; log in again") from None


def _replace(path: Path, content: Json) -> None:
    """Write a file that only the user can read, atomically and durably."""
    temporary = path.with_name(f"{path.name}.claudebench-new")
    temporary.touch(PRIVATE_FILE)
    with temporary.open("w") as file:
        json.dump(content, file, indent=2)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)
