"""What a session has changed for its task, and whether the saved check has passed since.

The leases name the files, the disk has the time of their last change, and the memory of this server has the latest
commands. All is compared when the task is finished, so hooks do no work for it. Whatever is unknown, such as the
disk of another machine or the commands before a restart, makes the task unchecked.
"""

from __future__ import annotations

import asyncio
import os
import shlex
from contextlib import suppress
from pathlib import Path
from time import time
from typing import TYPE_CHECKING, Literal, TypedDict

from claudebench.agents.protocol.hook_events import PROOF
from claudebench.agents.repository.checkouts import CheckoutFinder, FileLocation
from claudebench.base.machine import project
from claudebench.base.machine.repository import find_repository
from claudebench.core.store.script import LuaScript
from claudebench.core.threads import ThreadedFunction, ThreadsBusy
from claudebench.errors import Conflict, SettingsError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.agents.domains.sessions.activity import EndedCommand, RunningCalls
    from claudebench.core.store.connection import Connection
    from claudebench.core.store.origin import Origin

CHANGED_FILES = LuaScript(__package__, "changed_files")
SCRIPTS = (CHANGED_FILES,)
FILES_MAX = 100
PATH_MAX = 150
WITHIN_S = 10
CLOCK_ERROR_S = 2  # a commit has its time in whole seconds
RUN_CHECK = (
    "t-{} is not completed yet: the check of this repository was not seen to pass after your last change. Run exactly "
    "this, without a pipe, and fix what fails: `{}`. Then call finish_task again. If it cannot pass, explain that in "
    "the summary; a completed task is then recorded as unchecked"
)


class WorkFacts(TypedDict, total=False):
    """The part of a task's result that describes its changes. It is empty if no file was changed."""

    files: list[str]
    commit: str
    check: Literal["passed", "unchecked"]


class WorkInspector:
    """Finds the files that a session changed for its task, and whether the check has passed since."""

    def __init__(self, connection: Connection, checkouts: CheckoutFinder, calls: RunningCalls) -> None:
        self._connection = connection
        self._checkouts = checkouts
        self._calls = calls
        self._inspect = ThreadedFunction(_inspect, "finish").call

    async def describe(self, origin: Origin, n: int | None) -> WorkFacts:
        """Return `files`, `commit` and `check` for the result of a task, or nothing if the session changed no file.

        `n` is the task's number, or None for the session's current task. The store remembers this call, so an agent is
        asked at most once per claim to run the check. Later calls report the work as unchecked if it has not passed.

        Raises:
            Conflict: the check has to run. This happens at most once per claim.
        """
        task_number, is_first_call, *leases = await self._connection.run(
            CHANGED_FILES, origin.workspace, origin.given_ms, origin.actor, n or ""
        )
        by_checkout: dict[FileLocation, dict[str, float]] = {}
        for key, age_ms in leases:
            file = FileLocation.from_key(key)
            checkout = file._replace(path="")
            leased_at_s = time() - age_ms / 1000 - CLOCK_ERROR_S
            by_checkout.setdefault(checkout, {})[file.path] = leased_at_s
        commands = self._calls.list_ended(origin.workspace, origin.actor)
        result: WorkFacts = {}
        for checkout, files in by_checkout.items():
            facts: WorkFacts = {"files": [*files], "check": "unchecked"}
            command_to_run = ""  # the check's command line, if the agent must still run it
            if self._checkouts.is_local(checkout):
                top = checkout.checkout.partition(":")[2]  # from `host:path`
                if not top:  # the files are in no repository
                    continue
                with suppress(OSError, ValueError, ThreadsBusy):  # also a timeout, and a null character in a path
                    async with asyncio.timeout(WITHIN_S):
                        facts, command_to_run = await self._inspect(top, files, commands)
            if command_to_run and is_first_call:
                raise Conflict(RUN_CHECK.format(task_number, command_to_run), reason="check")
            # The result describes only one of the changed checkouts: the first unchecked one, or else the last one.
            # So a check that passed in one checkout cannot hide unchecked work in another.
            if facts and result.get("check") != "unchecked":
                result = facts | {"files": [path[-PATH_MAX:] for path in sorted(facts["files"])[:FILES_MAX]]}
        return result


def _inspect(top: str, leased: dict[str, float], commands: Sequence[EndedCommand]) -> tuple[WorkFacts, str]:
    """Return the facts for a checkout, and the check command that the agent must still run, or ''.

    `leased` maps each path to the Unix time at which its lease began.
    """
    facts = _find_changes(top, leased)
    if not facts["files"]:
        return {}, ""
    check, folder = _find_check(top, facts["files"])
    if not check:
        return facts, ""
    run = next((command for command in reversed(commands) if _is_check(command, check, folder)), None)
    if run and run.has_passed and not any(_has_changed(Path(top, path), run) for path in facts["files"]):
        return facts | {"check": "passed"}, ""
    # PROOF prints a line on success: Codex reports no exit code.
    return facts, _in_folder(check, folder) + PROOF


def _in_folder(check: str, folder: str) -> str:
    return f"cd {shlex.quote(folder)} && {check}"


def _is_check(command: EndedCommand, check: str, folder: str) -> bool:
    """Return whether a command is literally the check. Another spelling may run less, or hide a failure."""
    line = command.line.strip().removesuffix(PROOF)
    if line == check:  # some agents drop a `cd` to the folder in which they already are
        return os.path.realpath(command.folder) == os.path.realpath(folder)
    return line == _in_folder(check, folder)


def _find_changes(top: str, leased: dict[str, float]) -> WorkFacts:
    """Return the leased files that have really changed, and the commit if all of them are committed."""
    facts: WorkFacts = {"files": [*leased], "check": "unchecked"}
    with suppress(Exception):  # the repository can be damaged in any way
        from claudebench.base.machine.commits import CommittedFiles  # noqa: PLC0415 - it would delay the start

        with CommittedFiles(top) as commits:
            files = [path for path in leased if not Path(top, path).is_dir()]
            uncommitted = set(filter(commits.differs, files))
            # A call that has leased a file can still be denied, and a file can be a temporary one.
            facts["files"] = [
                path for path in files if path in uncommitted or commits.was_committed_since(path, leased[path])
            ]
            if not uncommitted:
                facts["commit"] = commits.repository.head().decode()
    return facts


def _find_check(top: str, files: Sequence[str]) -> tuple[str, str]:
    """Return the confirmed check that covers the files, or '', and the folder in which it runs."""
    with suppress(SettingsError):
        repository = find_repository(top)
        main = Path(repository.path if repository else top)
        saved = project.load(main)
        # The check of a monorepo's folder proves nothing about files outside it.
        if saved and not saved.unconfirmed and all(Path(path).is_relative_to(saved.directory) for path in files):
            script = project.find_script(main, project.CommandRole.CHECK)
            check = shlex.join(["sh", "-e", str(script)]) if script else saved.check
            return check, str(Path(top, saved.directory))
    return "", top


def _has_changed(file: Path, run: EndedCommand) -> bool:
    """Return whether a file has changed since a run of the check."""
    # A deleted file has only the time of its directory, in which the check itself can write.
    path = next(candidate for candidate in (file, *file.parents) if os.path.lexists(candidate))
    return path.lstat().st_ctime > (run.began_s if path == file else run.ended_s)
