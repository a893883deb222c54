"""The operator's signatures of repositories' rules files.

A signature is the HMAC-SHA256 of the file's path and text, with the operator token as the key. All signatures are in
the data directory, so a repository cannot bring its own. A path through a symbolic link cannot be signed, because a
changed link would transfer the signature to another file.
"""

from __future__ import annotations

import hmac
import json
import os
from typing import TYPE_CHECKING

from claudebench.errors import NotFound, SettingsError

if TYPE_CHECKING:
    from pathlib import Path

SIGNATURES_FILE = "signed-rules.json"


class RuleSigner:
    """Signs rules files and checks their signatures."""

    def __init__(self, data_dir: Path) -> None:
        self._token_path = data_dir / "token"
        self._path = data_dir / SIGNATURES_FILE
        self._cached: tuple[int, dict[str, str]] = (0, {})  # the time of the last change, and the signatures

    def is_signed(self, path: str, text: str) -> bool:
        """Whether the operator has signed exactly this text at this path."""
        signature = self._signatures().get(path)
        if signature is None or os.path.realpath(path) != path:
            return False
        try:
            return hmac.compare_digest(signature, self._sign(path, text))
        except NotFound:
            return False

    def sign(self, path: str, text: str) -> None:
        """Sign a text at a path, and replace the path's earlier signature.

        Raises:
            SettingsError: the path contains a symbolic link.
            NotFound: the data directory has no operator token.
        """
        path = os.path.abspath(path)  # noqa: PTH100 - `Path.absolute` keeps ".."
        real = os.path.realpath(path)
        if real != path:
            raise SettingsError(f"{path}: contains a symbolic link, so it cannot be signed; use the real path {real}")
        signatures = {**self._signatures(), path: self._sign(path, text)}
        temporary = self._path.with_suffix(".fresh")
        temporary.touch(mode=0o600)
        temporary.write_text(json.dumps(signatures, indent=1))
        temporary.replace(self._path)

    def _sign(self, path: str, text: str) -> str:
        """Return the HMAC of a rules file's path and text, keyed with the operator token."""
        try:
            token = self._token_path.read_bytes().strip()
        except OSError:
            raise NotFound(f"there is no operator token at {self._token_path}; start a server first") from None
        return hmac.digest(token, f"{path}\0{text}".encode(), "sha256").hex()

    def _signatures(self) -> dict[str, str]:
        """Return the stored signatures by path, or none if their file is missing or invalid."""
        cached_mtime_ns, signatures = self._cached
        try:
            mtime_ns = self._path.stat().st_mtime_ns
            if mtime_ns != cached_mtime_ns:
                stored = json.loads(self._path.read_text())
                signatures = {str(path): str(signature) for path, signature in stored.items()}
                self._cached = (mtime_ns, signatures)
        except (OSError, ValueError, AttributeError):
            return {}
        return signatures
