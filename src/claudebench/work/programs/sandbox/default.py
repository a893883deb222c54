"""Decides about the sandbox in a repository whose user has given no answer: it is on wherever it can start.

That decision is saved before an agent first works in the sandbox. From then on, only the user can switch it off, so a
machine whose bubblewrap has broken does not run that agent's work with all the user's rights.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

from msgspec.structs import replace

from claudebench.base.machine.project import SandboxSettings, load_sandbox_settings, remember_sandbox
from claudebench.work.programs.sandbox.bubblewrap import find_sandbox_problem

if TYPE_CHECKING:
    from pathlib import Path

S = TypeVar("S", bound=SandboxSettings)


def with_default(settings: S) -> S:
    """Return the settings that apply. `sandbox` stays None only if there is no answer, and no sandbox can start."""
    if settings.sandbox is not None or find_sandbox_problem():
        return settings
    return replace(settings, sandbox=True, sandbox_by_default=True)


def keep_default(main_checkout: Path) -> None:
    """Save that the sandbox is on, unless there is an answer. Raises `SettingsError`."""
    if load_sandbox_settings(main_checkout).sandbox is None:
        remember_sandbox(main_checkout, is_on=True, by_default=True)
