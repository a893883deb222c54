"""The digest to which an approval applies.

The server derives it from the stored details, which the user reads. The executor derives it again from git. An agent
can write the details, but if they misstate the changed lines or the commit message, the two digests differ and
nothing is merged.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING

import msgspec

from claudebench.work.git.merging.three_way import is_changelog, is_changelog_layout
from claudebench.work.review.diff.parser import parse_diff

if TYPE_CHECKING:
    from claudebench.client.records.change import CodeChange
    from claudebench.work.review.diff.model import PatchFile

DIGEST_LENGTH = 32


def digest_revision(revision: int, details: CodeChange) -> str:
    """Return the digest of a landed revision. Line numbers, context and the order of files play no part."""
    patches = parse_diff(details.diff)
    for patch in patches:
        if is_changelog(patch.path):
            _remove_layout(patch)
    digests = sorted((patch.commit_index, patch.digest) for patch in patches)
    files = [msgspec.structs.replace(file, added=0) if is_changelog(file.path) else file for file in details.files]
    # The patches already show which files are new, and older records lack the field.
    files = [msgspec.structs.replace(file, is_new=False) for file in files]
    shown = (digests, details.is_diff_cut, files, details.warnings, details.message)
    return hashlib.sha256(msgspec.json.encode((revision, details.patch_digest, shown))).hexdigest()[:DIGEST_LENGTH]


def _remove_layout(changelog: PatchFile) -> None:
    """Remove the headings and blank lines that pass to the next change when a change is dropped."""
    for hunk in changelog.hunks:
        hunk.lines = [line for line in hunk.lines if line.kind != "added" or not is_changelog_layout(line.text)]
