"""What a worktree gets from the user's checkout besides the commit: ignored files, and neighbouring folders.

The repository writes `.worktreeinclude` and `.gitignore`, so their patterns allow a sandbox nothing. The user confirms
paths, which are saved in `sandbox_read`.
"""

from __future__ import annotations

import os
from collections import defaultdict
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from claudebench.work.programs.sandbox.user_paths import is_in_checkout, locate_neighbour

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from claudebench.base.machine.project import SandboxSettings
    from claudebench.work.worktrees.checkout import Checkout

FILES_NAMED_MAX = 10  # of a folder that is included completely


async def list_included(settings: SandboxSettings, checkout: Checkout) -> list[str]:
    """Return the ignored files that `.worktreeinclude` names, and those that are entries of `sandbox_read`."""
    included = await checkout.included_files()
    entries = [entry for entry in settings.sandbox_read if is_in_checkout(entry) and entry not in included]
    names = [entry for entry in entries if os.path.isfile(checkout.top / entry)]  # noqa: PTH113, ASYNC240 - never raises
    if not names:
        return included
    options = ("-z", "--others", "--ignored", "--exclude-standard")
    ignored = await checkout.git.run("--literal-pathspecs", "ls-files", *options, "--", *names)
    return list(dict.fromkeys([*included, *ignored.split("\0")[:-1]]))


def link_neighbours(settings: SandboxSettings, checkout: Checkout) -> None:
    """Make each entry such as `../shared` lead to the same folder from a worktree as from the checkout."""
    for entry in settings.sandbox_read:
        if neighbour := locate_neighbour(entry, checkout.main):
            with suppress(FileExistsError):
                neighbour.target.symlink_to(neighbour.source)


def select_confirmed(included: Sequence[str], settings: SandboxSettings, checkout: Checkout) -> list[str]:
    """Return the included files that lie at or below a path of `sandbox_read` inside the checkout."""
    confirmed = tuple(f"{path}/" for path in _list_confirmed_paths(settings, checkout))
    return [name for name in included if f"{name}/".startswith(confirmed)]


async def list_unconfirmed(settings: SandboxSettings, checkout: Checkout) -> list[str]:
    """Return the entries that `sandbox_read` lacks. A large folder that has only included files is one entry."""
    included = await checkout.included_files()
    withheld = set(included).difference(select_confirmed(included, settings, checkout))
    if not withheld:
        return []
    all_files = await checkout.git.run("ls-files", "-z", "--cached", "--others")
    mixed_folders = {folder for name in set(all_files.split("\0")).difference(included) for folder in _folders_of(name)}
    groups = defaultdict(list)
    for name in withheld:
        outermost = next((folder for folder in _folders_of(name) if folder not in mixed_folders), name)
        groups[outermost].append(name)
    entries = []
    for folder, names in groups.items():
        entries += [folder] if len(names) > FILES_NAMED_MAX else names
    return sorted(f"./{entry}" if entry.startswith("~") else entry for entry in entries)  # `~` would be a home


def _list_confirmed_paths(settings: SandboxSettings, checkout: Checkout) -> Iterator[PurePosixPath]:
    for entry in settings.sandbox_read:
        path = Path(os.path.expanduser(entry))  # noqa: PTH111 - pathlib raises for an unknown user
        if is_in_checkout(entry):
            yield PurePosixPath(entry)
        elif checkout.top in path.parents:  # the sandbox can read the original
            yield PurePosixPath(path.relative_to(checkout.top))


def _folders_of(name: str) -> Iterator[str]:
    """Yield `a/` and then `a/b/` for `a/b/c`."""
    folder = ""
    for part in name.split("/")[:-1]:
        folder += f"{part}/"
        yield folder
