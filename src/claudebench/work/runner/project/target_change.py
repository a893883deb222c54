"""`claudebench work --target`: changes the branch for which a clone's work is meant.

Nothing is replayed here. The next rebuild does that, as after any move of the target. It only has to know which commits
of the landing branch have come from the former target.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from claudebench.base.machine.project import remember
from claudebench.errors import SettingsError
from claudebench.work.merge_queue.refs import LandingRefs, queue_up
from claudebench.work.model import LANDED
from claudebench.work.progress import ignore_progress

if TYPE_CHECKING:
    from claudebench.base.machine.project import Project
    from claudebench.work.git.command import Git
    from claudebench.work.merge_queue.landing import LandingSeries
    from claudebench.work.worktrees.checkout import Checkout


async def require_target_name(git: Git, name: str) -> None:
    """Raise `SettingsError` unless a text can be the name of a target."""
    is_valid = await git.run("check-ref-format", "--normalize", f"refs/heads/{name}", codes=(0, 1))
    if is_valid != f"refs/heads/{name}" or name.startswith(("claudebench/", "-")):
        raise SettingsError(f"{name!r} cannot be the target. Pass one of your own branches, as in: --target main")


async def change_target(checkout: Checkout, saved: Project, project: Project, landing: LandingSeries) -> Project:
    """Save the target of `project`, which exists, and return the saved settings. `landing` is that project's series."""
    former_refs = LandingRefs(checkout.git, checkout.common_dir, saved, ignore_progress)
    changed = replace(saved, target=project.target)
    # A rebuild for the former target may be running. Those that follow see the new setting, and stop.
    async with queue_up(landing.refs.turn_folder):
        bases = []
        for name in {former_refs.series, former_refs.local_series}:
            series, _ = await landing.records.list_open(name)
            bases += series.bases
        await landing.refs.keep_former_target(bases)
        # Only a base is certain to have none of the unmerged changes, which the user may have merged there by hand.
        # The tip still shows which other commits are not meant for the new target.
        if former_tip := await checkout.git.resolve(former_refs.target_ref):
            await landing.records.begin_rebuild()
            await landing.records.confirm([], base=former_tip)
        if project.remote:
            await landing.refs.announce_target()
        remember(checkout.main, changed)
    return changed


def describe_target_change(former: str, project: Project, pull_request_tasks: str) -> str:
    """Return what a change of the target means. `pull_request_tasks` names the tasks with open pull requests."""
    lines = [f"The target is now {project.target}. Unmerged changes move there, without the commits of {former}."]
    if project.remote:
        lines.append(f"Other machines that share {LANDED} on {project.remote} pause until they get the same --target.")
    if pull_request_tasks:
        lines.append(f"Open pull requests keep the target that they have: {pull_request_tasks}.")
    return "\n".join(lines)
