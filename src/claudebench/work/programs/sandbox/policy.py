"""The types that describe what a program in the sandbox can reach."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

    from claudebench.work.programs.sandbox.network.proxy import HttpProxy

SANDBOX_RULES = "sandbox 2"
"""A part of the keys of remembered results. Under the first rules, a check could reach the user's own servers."""


class Mount(NamedTuple):
    """A file or folder of this machine, and the path at which it appears in the sandbox.

    A source that is missing, or that `FileAdmission` refuses, is skipped. So do not resolve its links beforehand.
    """

    source: Path
    target: Path
    is_writable: bool = False


@dataclass(frozen=True, slots=True)
class SandboxAccess:
    """The files, variables and hosts that a program gets in the sandbox. In a sum, the right side wins.

    Args:
        hosts: entries as in `sandbox_hosts`, which are open without the user's naming them.
        quiet_hosts: entries whose refusal is not reported, because the program tries them unasked.
        proxy: the proxy through which the gate connects.
    """

    mounts: Sequence[Mount] = ()
    variables: Mapping[str, str] = field(default_factory=dict)
    hosts: Sequence[str] = ()
    quiet_hosts: Sequence[str] = ()
    proxy: HttpProxy | None = None

    def __add__(self, other: SandboxAccess) -> SandboxAccess:
        """Return the access that both give together."""
        return SandboxAccess(
            mounts=(*self.mounts, *other.mounts),
            variables={**self.variables, **other.variables},
            hosts=(*self.hosts, *other.hosts),
            quiet_hosts=(*self.quiet_hosts, *other.quiet_hosts),
            proxy=other.proxy or self.proxy,
        )
