"""The types that describe what a program in the sandbox can reach."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path


class Mount(NamedTuple):
    """A file or folder of this machine, and the path at which it appears in the sandbox.

    A source that is missing, or that `FileAdmission` refuses, is skipped. So do not resolve its links beforehand.
    """

    source: Path
    target: Path
    is_writable: bool = False


@dataclass(frozen=True, slots=True)
class SandboxAccess:
    """Files and variables that a program gets in the sandbox. In a sum, the right side wins."""

    mounts: Sequence[Mount] = ()
    variables: Mapping[str, str] = field(default_factory=dict)

    def __add__(self, other: SandboxAccess) -> SandboxAccess:
        """Return the access that both give together."""
        return SandboxAccess((*self.mounts, *other.mounts), {**self.variables, **other.variables})
