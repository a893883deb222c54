"""The digest to which an approval applies.

The server derives it from the stored details, which the user reads. The executor derives it again from git. An agent
can write the details, but if they misstate the changed lines, the two digests differ and nothing is merged.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

import msgspec

from claudebench.work.review.diff.parser import parse_diff

if TYPE_CHECKING:
    from claudebench.work.model import CodeChange

DIGEST_LENGTH = 32


def digest_revision(revision: int, details: CodeChange) -> str:
    """Return the digest of a landed revision. Line numbers, context and the order of files play no part."""
    files = sorted((file.commit_index, file.digest) for file in parse_diff(details.diff))
    shown = (files, details.is_diff_cut, details.files, details.warnings)
    return hashlib.sha256(msgspec.json.encode((revision, details.patch_digest, shown))).hexdigest()[:DIGEST_LENGTH]
