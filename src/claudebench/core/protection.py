"""The places where undo or a budget does not work, so that the user does not rely on them there.

A gap is a state, not an event. Each domain computes its gaps when `problem.list` is called, so a gap disappears
together with its cause, and nobody has to dismiss it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Annotated, Literal

import msgspec
from msgspec import Meta

if TYPE_CHECKING:
    from claudebench.base.identity import Identity


class ProtectionGap(msgspec.Struct, rename="camel", frozen=True, kw_only=True, omit_defaults=True):
    """A checkout that undo does not protect, or an agent that a budget cannot stop."""

    workspace: Annotated[str, Meta(description="The workspace, or '' for all")]
    feature: Literal["undo", "budget"]
    subject: Annotated[str, Meta(description="The name of the checkout, folder, agent or program")]
    reason: str
    remedy: str = ""
    is_expected: Annotated[bool, Meta(description="The gap is by design or by a setting, and needs no action")] = False
    member: Annotated[str, Meta(description="The member whom it concerns; '' for the owner")] = ""

    @property
    def headline(self) -> str:
        if self.feature == "budget":
            return f"The budget cannot stop {self.subject}"
        return f"Undo leaves out {self.subject}" if self.is_expected else f"Undo does not protect {self.subject}"

    def concerns(self, user: Identity) -> bool:
        """Return whether a user's screens show the gap. Operators set the budgets, so they see every gap in them."""
        return self.member == user.member or (self.feature == "budget" and user.role == "operator")

    def describe(self) -> str:
        """Return the gap as one line for the user."""
        explanation = f"{self.reason}; {self.remedy}" if self.remedy else self.reason
        return f"{self.headline} ({explanation})" if self.is_expected else f"{self.headline}: {explanation}"


GapSource = Callable[[Sequence[str]], Awaitable[list[ProtectionGap]]]
"""Returns the current gaps in some workspaces. It runs for each refresh of a screen, so it must return quickly."""


class ProtectionGaps:
    """Collects the gaps of all domains."""

    def __init__(self) -> None:
        self._sources: list[GapSource] = []

    def add_source(self, source: GapSource) -> None:
        self._sources.append(source)

    async def find(self, workspaces: Sequence[str]) -> list[ProtectionGap]:
        """Return the gaps in some workspaces, first those that need action."""
        gaps: list[ProtectionGap] = []
        for source in self._sources:
            gaps += await source(workspaces)
        return sorted(gaps, key=lambda gap: gap.is_expected)
