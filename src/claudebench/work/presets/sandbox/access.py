"""Turns what an agent needs into the mounts, variables and hosts of one run."""

from __future__ import annotations

from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import mkdtemp
from typing import TYPE_CHECKING

from claudebench.agents.programs.light_http import SANDBOX_VARIABLE
from claudebench.base.machine.files import erase
from claudebench.work.presets.sandbox.logins import SharedLogin
from claudebench.work.presets.sandbox.needs import GOOGLE_KEY_FILE
from claudebench.work.presets.sandbox.storage import PRIVATE_FOLDER, create_login_folder
from claudebench.work.presets.sandbox.user_files import mount_user_files
from claudebench.work.programs.sandbox.policy import Mount, SandboxAccess

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from claudebench.work.presets.sandbox.needs import LoginFile, SandboxNeeds
    from claudebench.work.programs.sandbox.admission import FileAdmission


@contextmanager
def provide_access(
    needs: SandboxNeeds, scratch: Path, conversations: Path, admission: FileAdmission
) -> Iterator[SandboxAccess]:
    """Yield the access for one run of an agent.

    Args:
        needs: what the agent needs.
        scratch: a folder for this run's files, in a folder that no sandbox sees. It is deleted afterwards.
        conversations: the folder that keeps the task's conversations.
        admission: decides which of the user's files it gets.

    Raises:
        ValueError: the agent has no login that works in the sandbox.
    """
    if needs.login_problem:
        raise ValueError(needs.login_problem)
    erase(scratch)  # a killed worker has left it
    scratch.mkdir(PRIVATE_FOLDER, parents=True)
    with ExitStack() as cleanup:
        cleanup.callback(erase, scratch)
        if needs.prepare_conversations:
            needs.prepare_conversations(conversations)
        folders = {target: Path(mkdtemp(dir=scratch)) for target in (*needs.folders, *needs.sealed)}
        for path, text in needs.state.items():
            (folders[path.parent] / path.name).write_text(text, encoding="utf-8")
        mounts = [
            *(Mount(folder, target, is_writable=target in needs.folders) for target, folder in folders.items()),
            *mount_user_files(needs, admission),
            *_write_settings(needs, scratch),
            Mount(conversations, needs.conversations, is_writable=True),
        ]
        key_file = Path(needs.variables.get(GOOGLE_KEY_FILE, ""))
        if key_file.is_absolute():
            mounts.append(Mount(key_file, key_file))
        variables = {**needs.variables, SANDBOX_VARIABLE: "1"}
        access = SandboxAccess(mounts, variables, needs.hosts, needs.quiet_hosts, needs.proxy)
        if needs.login and needs.login.path.is_file():
            access += cleanup.enter_context(_share_login(needs.login, folders))
        yield access


def _write_settings(needs: SandboxNeeds, scratch: Path) -> Iterator[Mount]:
    for number, (target, text) in enumerate(needs.settings.items()):
        file = scratch / f"settings-{number}"
        file.write_text(text, encoding="utf-8")
        yield Mount(file, target)


@contextmanager
def _share_login(login: LoginFile, folders: Mapping[Path, Path]) -> Iterator[SandboxAccess]:
    """Mount the folder of a login's copy. Agents rename a new file over it, which fails if it is mounted alone."""
    shared = SharedLogin(login, create_login_folder(login.path))
    target = login.path.with_name("login")
    variables = {}
    if login.folder_variable:
        variables[login.folder_variable] = str(target)
    else:
        (folders[login.path.parent] / login.path.name).symlink_to(target / login.path.name)
    with shared.in_use():
        yield SandboxAccess([Mount(shared.copy.parent, target, is_writable=True)], variables)
