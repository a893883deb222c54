"""Works out whether each checkout's source files are saved, and why not."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from claudebench.undo.model import FIRST_SCAN_SHARE, CheckoutProtection

if TYPE_CHECKING:
    from claudebench.undo.journal import Journal
    from claudebench.undo.scanner import Scanner


def list_protection(journal: Journal, scanner: Scanner) -> list[CheckoutProtection]:
    """Return the state of each known checkout that still exists."""
    checkouts = [root for root in sorted(scanner.roots) if os.path.lexists(root + b"/.git")]
    return [_assess(journal, root) for root in checkouts]


def _assess(journal: Journal, root: bytes) -> CheckoutProtection:
    name = root.decode(errors="replace")
    if journal.is_disk_full:
        reason = "the disk of the snapshots is nearly full"
        return CheckoutProtection(checkout=name, state="disk_full", reason=reason, remedy="free some space")
    if journal.find_unsaved(root) and not journal.has_room(FIRST_SCAN_SHARE):
        reason = "some files do not fit"
        return CheckoutProtection(checkout=name, state="full", reason=reason, remedy="raise undo_max_mb")
    return CheckoutProtection(checkout=name, state="protected")
