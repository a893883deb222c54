"""The requests that the snapshot process serves.

Methods that can take long are generators. At each `yield`, the process may commit the journal and run other requests.

The *journal* is the SQLite database of saved file versions and changes. A *root* is the top directory of a checkout, or
a git directory.
"""

from __future__ import annotations

import os
import re
from contextlib import closing
from difflib import unified_diff
from time import monotonic, time
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from claudebench.agents.undo import history, model, restore
from claudebench.agents.undo.authors import ChangeAuthors, RunningCall, session_of_agent
from claudebench.agents.undo.background_losses import BackgroundLosses
from claudebench.agents.undo.coverage import DISK_FULL, CheckoutCoverage
from claudebench.agents.undo.evidence import CallEvidence
from claudebench.agents.undo.gaps import GapReporter
from claudebench.agents.undo.git import heads
from claudebench.agents.undo.journal import ABSENT, is_within
from claudebench.agents.undo.losses import describe_loss, is_small_edit
from claudebench.agents.undo.plan import WRITES, SelectedCall, SelectedCalls, UndoPlanner
from claudebench.agents.undo.scanner import Scanner
from claudebench.errors import Conflict, InvalidParams, NotFound

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator, Sequence

    from claudebench.agents.undo.journal import FileVersion, Journal, SavedChange

PATHS_MAX = 20  # paths listed for each call
OUTSIDE_ROWS_MAX = 5  # in one list, so that the user's own work does not hide the agents' calls
DIFF_BYTES_MAX = 1_000_000
DIFF_LINES_MAX = 20_000
TOO_SLOW = f"the checkout was not scanned within {model.WAIT_S:g} seconds"
_NO_NEWLINE = "\n\\ No newline at end of file\n"
# A target is a call in any workspace, or a task or an agent with its subagents. '' matches every target or workspace.
_MATCHES_TARGET = """('c-' || id = :target OR :workspace IN (workspace, '')
    AND (:target IN ('', task, agent) OR agent BETWEEN :target || '.' AND :target || '.~'))"""
# The numbers of created, changed, deleted and undone files. A file counts once for each kind of change, also as undone.
_SELECT_COUNTS = """SELECT count(DISTINCT path) FILTER (WHERE old_mode = 0),
    count(DISTINCT path) FILTER (WHERE old_mode AND new_mode),
    count(DISTINCT path) FILTER (WHERE new_mode = 0),
    count(DISTINCT path || (old_mode = 0) || (new_mode = 0)) FILTER (WHERE undone_by)"""
# A call's changes outside `.git`. The mode bit 32768 is set for files and symbolic links, but not for directories.
_FROM_CHANGED_FILES = """FROM authors JOIN changes ON change = id
    WHERE call = ? AND NOT is_history AND (old_mode | new_mode) & 32768"""


class JournalCallRow(NamedTuple):
    """A row of the journal's `calls` table. The fields are named after its columns."""

    id: int
    began_s: float
    roots: bytes  # separated by null bytes
    workspace: str
    agent: str
    task: str
    summary: str
    history: str
    not_saved: str

    @property
    def checkout(self) -> bytes:
        """The call's main checkout, which is its first root."""
        return self.roots.partition(b"\0")[0]

    @property
    def is_outside(self) -> bool:
        """Whether the row holds changes outside of any call, and is neither a tool call nor an undo."""
        return not self.agent and not self.summary.startswith(model.UNDO_MARK)


_SELECT_CALLS = f"SELECT {', '.join(JournalCallRow._fields)} FROM calls"


class UndoScope(NamedTuple):
    """The calls that a target stands for, their workspace, and all their roots. The newest call's come first."""

    calls: SelectedCalls
    workspace: str
    roots: list[bytes]


class UndoRequests:
    """The request handlers of the snapshot process. The server calls the public methods by name.

    Work that no request waits for is appended to `background`, which the process's main loop runs.
    """

    def __init__(self, journal: Journal, limits: model.UndoLimits) -> None:
        self._journal = journal
        self._limits = limits
        self._authors = ChangeAuthors(journal)
        self._scanner = Scanner(journal, self._authors.record)
        self._coverage = CheckoutCoverage(journal, self._scanner)
        self.background = self._scanner.background
        self.background_losses = BackgroundLosses(journal, self._authors.outside, self._scan)
        self.gaps = GapReporter(self.list_protection)

    def resume(self, tokens: set[str]) -> None:
        """Recover the calls and undos that the previous process left unfinished.

        `tokens` identifies the calls that are still running. All other calls are ended.
        """
        for call_id, state in self._journal.run("SELECT id, running FROM calls WHERE running NOT NULL").fetchall():
            if not state:  # an interrupted undo
                restore.settle(self._journal, self._scanner, call_id)
                continue
            token, call = msgspec.msgpack.decode(state, type=tuple[str, RunningCall])
            call.id = call_id
            self._authors.running[token] = call
            if token not in tokens:
                self.background.append(self.end(token, is_late=True))

    def prepare(self, workspace: str, directory: str) -> None:
        """Scan a directory's checkout in the background, so that the first tool call need not wait for that."""
        # Scan the same roots as for a git command in this directory.
        directories = (os.path.realpath(directory),)
        start = model.CallStart(workspace=workspace, agent="", summary="", directories=directories, runs_git=True)
        roots = RunningCall.locate(start, self._scanner.roots).roots
        self.gaps.note_use(workspace, roots)
        self.background.append(self._scan(workspace, roots))

    def begin(self, token: str, start: model.CallStart, until_s: float) -> Generator[None, None, model.CallSnapshot]:
        """Save the files that a call can change, and register the call as running under `token`.

        If the scan is not done by the monotonic time `until_s`, it continues in the background, and the result reports
        an incomplete snapshot.
        """
        call = RunningCall.locate(start, self._scanner.roots)
        if not call.roots:
            return model.CallSnapshot(is_in_checkout=False)
        was_scanned = call.roots[0] in self._scanner.scanned_roots
        scan = self._save_before(call, until_s)
        for _ in scan:
            if monotonic() > until_s:
                self.background.append(scan)
                break
            yield
        # After a late scan, the user's earlier changes may look like the call's.
        is_late = monotonic() > until_s
        if is_late:
            call.is_sure = False
            problem = TOO_SLOW
        else:
            problem = self._find_snapshot_problem(call)
        if call.trees and was_scanned:  # late calls are normal during the first scan
            self._coverage.count_command(call.roots[0], is_late=is_late)
        doomed_data = self._coverage.find_doomed_data(call)
        if doomed_data and call.is_sure:
            problem = _describe_unsaved(doomed_data, call.roots[0])
        self._coverage.sample_named(call)

        # The running call is stored too, so that the next snapshot process can recover it if this one is killed.
        state = msgspec.msgpack.encode((token, call))
        call.id = self._journal.add_call(start.workspace, start.agent, start.summary, call.roots, running=state)
        heads.record_start(self._journal, call.id, call.roots)
        if problem:
            self._journal.update_call(call.id, not_saved=problem)
        self._authors.running[token] = call
        self.gaps.note_use(start.workspace, call.roots)
        return model.CallSnapshot(problem, deletes_unsaved_data=bool(doomed_data))

    def _save_before(self, call: RunningCall, until_s: float) -> Iterator[None]:
        """Scan what a call can change, and use the time that is left to copy large files."""
        start_s = monotonic()
        yield from self._scan_for(call)
        scan_s = monotonic() - start_s
        named = [*call.files, *call.discarded]
        has_waited = yield from self._journal.contents.copier.copy_for_call(named, call.trees, until_s - scan_s)
        if has_waited:  # changes that were made meanwhile are not the call's
            yield from self._scan_for(call)

    def _find_snapshot_problem(self, call: RunningCall) -> str:
        """Return why a call could not be fully undone although its scan has finished, or ''."""
        checkout = call.roots[0]
        if self._journal.is_disk_full:
            return DISK_FULL
        if b"/.git/" in checkout:  # all its files would be mistaken for git's own
            return "the checkout is inside of a directory .git"
        if unsaved := self._coverage.find_unsaved(call):
            return _describe_unsaved(unsaved, checkout)
        return ""

    def end(
        self, token: str, *, has_run: bool = True, is_late: bool = False, since_s: float = 0, goes_on: bool = False
    ) -> Generator[None, None, model.EndedCall | None]:
        """End a running call and record its changes. Return None if it is unknown or changed nothing worth listing.

        Args:
            token: the token that was passed to `begin`.
            has_run: False if the call was refused or is still waiting for approval.
            is_late: the call may have ended long ago. Its changes stay unclear, as the user may have made them since.
            since_s: the Unix time at which the call started to run, if it had to wait for the user first.
            goes_on: the agent has moved the command to the background.
        """
        call = self._authors.running.pop(token, None)
        if call is None:
            return None
        self._authors.running[token] = call  # move it to the end: changes are attributed to an agent's latest call
        if has_run:
            yield from self._scan_for(call)
        del self._authors.running[token]
        is_removed = self._journal.remove_call_without_changes(call.id)
        if not is_removed:
            yield from self._coverage.read_moved(call)
            heads.record_end(self._journal, call.id)
            if not is_late:
                # A call that has not run counts as starting now, so none of the changes so far are attributed to it.
                timely_changes = self._authors.confirm(call, since_s if has_run else time())
                yield from CallEvidence(self._journal, self._scanner.ignores, call, timely_changes).mark_certain()
            self._journal.update_call(call.id, running=None)
        if has_run and (goes_on or call.start.goes_on):
            self._authors.outside.add_background(call.start, call.trees)

        stale_roots = [root for root in call.trees if self._scanner.watcher.is_full_scan_due(root)]
        if stale_roots:
            self.background.append(self._scanner.scan(stale_roots, is_full=True))

        if is_removed:
            return None
        changes = self._journal.list_changes([call.id], with_undone=True)
        if not changes:  # they were not the call's, or its snapshot was incomplete
            self._journal.remove_call_without_changes(call.id)
            self._journal.update_call(call.id, is_listed=has_run)
            return None
        return self._assess_changes(call, changes)

    def _assess_changes(self, call: RunningCall, changes: list[SavedChange]) -> model.EndedCall | None:
        """Record which git history an ended call has removed, and summarise the call.

        A call that has made only harmless changes inside `.git` is not listed, and the result is None.
        """
        has_changed_files = self._journal.read_value("SELECT is_listed FROM calls WHERE id = ?", call.id)
        file_count = self._journal.read_value(f"SELECT count(DISTINCT path) {_FROM_CHANGED_FILES}", call.id)
        if has_changed_files and is_small_edit(self._journal, call, changes):
            return model.EndedCall(f"c-{call.id}", file_count, loss=None)

        # Reading a damaged repository can crash this process. Commit the call as ended and listed first, so that the
        # next process neither reads the repository again nor hides the call.
        self._journal.update_call(call.id, is_listed=True)
        self._journal.commit()

        lost_references = list(history.find_lost_references(self._journal, changes))
        lost_names = [reference.name for reference in lost_references]
        if any(history.find_lost_objects(self._journal, changes, lost_references)):
            lost_names.append("objects")
        lost_history = ", ".join(dict.fromkeys(lost_names))
        is_listed = bool(has_changed_files or lost_history)
        self._journal.update_call(call.id, history=lost_history[:200], is_listed=is_listed)
        if not is_listed:
            return None
        return model.EndedCall(f"c-{call.id}", file_count, describe_loss(self._journal, call, changes))

    def is_own_work(self, start: model.CallStart, committed: dict[str, str]) -> bool:
        """Return whether all uncommitted changes in some files are saved, and made by the call's session.

        A committed file needs a certain author. For any other file, it is enough that the session's command was
        running: no command names its build output, and a wrongly deleted file is reported and can be restored.

        `committed` maps each file's path to its blob id in the last commit, or to '' for a file that is not in it.
        """
        deletions = self._journal.run("SELECT old_content FROM changes WHERE new_mode = 0")
        deleted_contents = {content for (content,) in deletions}
        authors_since = """SELECT workspace, agent, is_sure, call IN confirmed_calls FROM changes
            JOIN authors ON change = changes.id JOIN calls ON call = calls.id WHERE path = ? AND change >= ?"""
        for name, blob in committed.items():
            path = os.fsencode(name)
            first_change = self._find_first_uncommitted_change(path, blob, deleted_contents)
            if not first_change or not self._journal.get(path).version.is_copied:
                return False
            authors = self._journal.run(authors_since, (path, first_change)).fetchall()
            for workspace, agent, is_sure, was_running in authors:
                is_author = is_sure or (was_running and not blob)
                is_same_session = session_of_agent(agent) == session_of_agent(start.agent)
                if not (is_author and is_same_session and workspace == start.workspace):
                    return False
        return True

    def _find_first_uncommitted_change(self, path: bytes, blob: str, deleted_contents: set[bytes]) -> int:
        """Return the id of a path's latest change that started from its committed content `blob`, or 0."""
        query = """SELECT change, old_mode, old_content, new_content FROM changes
            JOIN authors ON change = changes.id WHERE path = ? ORDER BY change DESC"""
        for change_id, old_mode, old_content, new_content in self._journal.run(query, (path,)).fetchall():
            # A new file with the content of a deleted one was moved here, so it may hold anybody's work.
            was_moved_here = not old_mode and new_content in deleted_contents
            if old_content.hex() == blob and not was_moved_here:
                return int(change_id)
        return 0

    def set_task(self, call: str, task: str) -> None:
        """Record that a call, such as `c-41`, was made for a task."""
        self._journal.update_call(int(call.removeprefix("c-")), task=task)

    def list_calls(
        self, workspace: str, target: str, limit: int, only: Sequence[str] = ()
    ) -> Generator[None, None, model.SavedCalls]:
        """List the latest calls of a workspace ('' for all), or of a target in it.

        With `only`, list all that changed these absolute paths, including the user's own saves.
        """
        yield from _run_briefly(self._scan_before_listing(workspace, target))
        if not target:
            yield from _run_briefly(self._authors.outside.list_overwrites())

        is_eligible = "(is_listed OR 'c-' || id = :target)"
        if only:
            is_eligible = f"id IN ({', '.join(map(str, self._find_calls_that_changed(only)))})"
        query = f"{_SELECT_CALLS} WHERE {is_eligible} AND {_MATCHES_TARGET} ORDER BY id DESC"
        rows: list[JournalCallRow] = []
        with closing(self._journal.run(query, {"workspace": workspace, "target": target})) as cursor:
            for row in map(JournalCallRow._make, cursor):
                if len(rows) == limit:
                    break
                if row.is_outside and not only and sum(listed.is_outside for listed in rows) == OUTSIDE_ROWS_MAX:
                    continue
                if target or self._can_be_undone(row):
                    rows.append(row)
        return model.SavedCalls([self._describe_call(row) for row in rows])

    def _scan_before_listing(self, workspace: str, target: str) -> Iterator[None]:
        """Find the changes that no hook has announced: those of interrupted calls, and those since the last call."""
        for call in list(self._authors.running.values()):
            yield from self._scan_for(call)
        if target:  # changes outside of calls belong to no agent or task
            return
        # A restarted process knows the workspace of a checkout only from the saved calls.
        saved = self._journal.run("SELECT roots, workspace FROM calls GROUP BY roots, workspace ORDER BY max(id)")
        workspaces = {roots.partition(b"\0")[0]: name for roots, name in saved} | self._authors.outside.workspaces
        for root, name in workspaces.items():
            if workspace in ("", name) and root in self._scanner.roots and os.path.isdir(root):
                yield from self._scan(name, [root])

    def _find_calls_that_changed(self, names: Sequence[str]) -> set[int]:
        """Return the calls that have changed something at or below these absolute paths."""
        query = """SELECT DISTINCT call FROM changes JOIN authors ON change = id
            WHERE NOT is_history AND (path = ? OR path > ? AND path < ?)"""
        calls: set[int] = set()
        for path in map(os.fsencode, names):
            # "0" follows "/" in ASCII, so the range covers all paths below the directory.
            calls.update(call for (call,) in self._journal.run(query, (path, path + b"/", path + b"0")))
        return calls

    def _can_be_undone(self, call: JournalCallRow) -> bool:
        """Return whether a call's checkout still exists, or the call itself changed it, as by deleting it."""
        if os.path.isdir(call.checkout):
            return True
        query = "SELECT 1 FROM authors JOIN changes ON change = id WHERE call = ? AND path = ?"
        return bool(self._journal.read_value(query, call.id, call.checkout))

    def undo(self, selection: model.UndoSelection, fingerprint: str = "") -> Generator[None, None, model.UndoPlan]:
        """Plan an undo. Without `fingerprint`, this is a dry run. With the plan's fingerprint, apply it.

        Raises:
            NotFound: the target has no saved changes, or none to a path in `selection.only`.
            Conflict: the checkout is gone, or the plan has changed since the dry run.
        """
        scope = yield from self._select_and_scan(selection)
        yield from self._journal.contents.copier.copy_for_undo(scope.calls)
        changed_paths = {change.path for change in self._journal.list_changes(scope.calls, with_undone=True)}
        # A missing checkout can be restored only if one of the selected calls deleted it.
        calls = {
            call_id: call
            for call_id, call in scope.calls.items()
            if call.checkout in changed_paths or os.path.isdir(call.checkout)
        }
        if not calls:
            raise Conflict("the checkout is gone; to revert a task that has landed, use `claudebench review reject`")
        planner = UndoPlanner(self._journal, self._scanner, calls, selection)
        for name in selection.only:
            if not any(is_within(changed, named) for named in planner.locate(name) for changed in changed_paths):
                raise NotFound(f"no change of {name} by {selection.target} is saved; check the path")

        steps = planner.plan()
        current_fingerprint = restore.fingerprint(steps)
        if fingerprint and fingerprint != current_fingerprint:
            raise Conflict("the files have changed since the dry run, so nothing was undone; repeat the command")
        undo_id = ""
        if fingerprint and any(step.writes for step in steps):
            summary = f"{model.UNDO_MARK}{selection.target}"
            undo_call = self._journal.add_call(
                scope.workspace, agent="", summary=summary, roots=scope.roots, running=b""
            )
            restore.carry_out(self._journal, self._scanner, undo_call, steps, planner.cancelled)
            undo_id = f"c-{undo_call}"

        checkout = scope.roots[0]
        shown_steps = restore.describe(steps, checkout)
        return model.UndoPlan(
            calls=[f"c-{call_id}" for call_id in calls],
            agents=sorted(planner.agents),
            workspace=scope.workspace,
            checkout=checkout.decode(errors="replace"),
            steps=self._describe_incomplete_snapshots(calls) + shown_steps,
            files=sum(max(step.files, 1) for step in shown_steps if step.action in WRITES),  # an empty directory is 1
            fingerprint=current_fingerprint,
            undo_id=undo_id,
        )

    def diff(self, selection: model.UndoSelection) -> Generator[None, None, model.UndoDiff]:
        """Return the selected file changes as a unified diff, oldest first, including those already undone."""
        scope = yield from self._select_and_scan(selection)
        planner = UndoPlanner(self._journal, self._scanner, scope.calls, selection)
        text = ""
        for change in reversed(self._journal.list_changes(scope.calls, with_undone=True)):
            is_directory = change.old.is_directory or change.new.is_directory
            if change.is_history or is_directory or not planner.includes(change.path):
                continue
            text += self._format_diff(change, scope.roots[0])
            if len(text) > DIFF_BYTES_MAX:
                break
            yield
        return model.UndoDiff(text[:DIFF_BYTES_MAX], is_cut_off=len(text) > DIFF_BYTES_MAX)

    def forget(self, name: str) -> model.ForgottenFiles:
        """Erase all saved versions at and below an absolute path, and stop saving it."""
        path = os.fsencode(name)
        if any(is_within(root, path) for root in self._scanner.roots if os.path.lexists(root)):
            raise InvalidParams(f"{name} is or contains a whole checkout; name a file or a directory in it")
        self._scanner.watcher.reset()  # other files with the same content are erased too, and must be saved again
        return model.ForgottenFiles(*self._journal.forget(path))

    def save_again(self, name: str) -> None:
        """Resume saving a path that was passed to `forget`."""
        self._scanner.watcher.reset()
        if not self._journal.save_again(os.fsencode(name)):
            forgotten = ", ".join(sorted(path.decode(errors="replace") for path in self._journal.forgotten))
            raise NotFound(f"{name} was not forgotten; the forgotten paths are: {forgotten[:1000] or 'none'}")

    def list_protection(self) -> list[model.CheckoutProtection]:
        """Return the state of each known checkout that still exists. It scans nothing."""
        return self._coverage.list_protection()

    def take_served_root(self) -> bytes:
        """Return the root that was scanned last since the previous call of this method, or b''."""
        root = self._scanner.served_root
        self._scanner.served_root = b""
        return root

    def expire(self) -> Iterator[None]:
        """Remove unused checkouts and old calls from the journal. Checkouts expire sooner when space is short."""
        has_room = self._journal.has_room(model.FIRST_SCAN_SHARE)
        unused_max_s = self._limits.days * 86_400 if has_room else model.KEPT_S
        self._scanner.expire_roots(time() - unused_max_s)
        has_reopened = yield from self._scanner.shares.rebalance()
        if has_reopened:
            self._scanner.watcher.reset()  # only a full scan finds the files that gave way
        yield from self._journal.expire()

    def _scan(self, workspace: str, roots: list[bytes]) -> Iterator[None]:
        """Return a scan of `roots` that records unattributed changes under `workspace`.

        The scan advances only while it is iterated. Unattributed changes are those that no running tool call can have
        made.
        """
        self._authors.begin_scan(workspace, roots)
        return self._scanner.scan(roots)

    def _scan_for(self, call: RunningCall) -> Iterator[None]:
        """Scan what a call can change: whole trees for a shell command, and otherwise only the files that it names."""
        scan = self._scan(call.start.workspace, call.trees)
        if call.trees:
            yield from self._coverage.scan_with_named(call, scan)
            return
        yield from scan
        for path, root in call.files.items():
            self._authors.begin_scan(call.start.workspace, [root])
            self._scanner.scan_file(root, path)
            yield

    def _select_and_scan(self, selection: model.UndoSelection) -> Generator[None, None, UndoScope]:
        """Find the calls of the selected target, and bring the journal up to date for their checkouts."""
        # An agent's unlisted calls have changed only git's own files, which the user must name with `--only`.
        is_eligible = "TRUE" if selection.only else "(is_listed OR running NOT NULL OR agent = '')"
        query = f"{_SELECT_CALLS} WHERE {is_eligible} AND {_MATCHES_TARGET} ORDER BY id DESC"
        cursor = self._journal.run(query, {"workspace": selection.workspace, "target": selection.target})
        rows = [JournalCallRow(*row) for row in cursor]
        if not rows:
            raise NotFound(f"no changes of {selection.target} are saved; `claudebench undo` lists the latest")
        calls = {row.id: SelectedCall(row.agent, row.checkout) for row in rows}
        workspace = rows[0].workspace
        roots = list(dict.fromkeys(root for row in rows for root in row.roots.split(b"\0")))
        yield from self._scan(workspace, roots)
        changes = self._journal.list_changes(calls, with_undone=True)
        yield from self._coverage.refresh({change.path for change in changes})
        return UndoScope(calls, workspace, roots)

    def _describe_incomplete_snapshots(self, calls: SelectedCalls) -> list[model.UndoStep]:
        """Return a warning step for each call with an incomplete snapshot, which may have made unrecorded changes."""
        warnings = []
        for call_id in calls:
            if reason := self._journal.read_value("SELECT not_saved FROM calls WHERE id = ?", call_id):
                detail = f"may have changed more, because {reason}"
                warnings.append(model.UndoStep("lost", f"c-{call_id}", files=0, detail=detail))
        return warnings

    def _describe_call(self, call: JournalCallRow) -> model.SavedCall:
        """Build a call's entry for `undo.list`, with its file counts and first paths."""
        counts_query = f"{_SELECT_COUNTS} {_FROM_CHANGED_FILES}"
        created, changed, deleted, undone = self._journal.run(counts_query, (call.id,)).fetchone()
        paths_query = f"SELECT DISTINCT path {_FROM_CHANGED_FILES} ORDER BY path LIMIT {PATHS_MAX}"
        paths = [restore.relative(path, call.checkout) for (path,) in self._journal.run(paths_query, (call.id,))]
        return model.SavedCall(
            id=f"c-{call.id}",
            workspace=call.workspace,
            instance_id=call.agent,
            task=call.task,
            checkout=call.checkout.decode(errors="replace"),
            summary=call.summary,
            age_ms=max(int((time() - call.began_s) * 1000), 0),
            created=created,
            changed=changed,
            deleted=deleted,
            undone=undone,
            paths=paths,
            history=call.history,
            not_saved=call.not_saved,
        )

    def _format_diff(self, change: SavedChange, root: bytes) -> str:
        """Return one change as a unified diff, with its path relative to `root`."""
        name = restore.relative(change.path, root)
        header = f"diff c-{change.call} {name}\n"
        if ABSENT not in (change.old, change.new) and change.old.mode != change.new.mode:
            header += f"old mode {change.old.mode:o}\nnew mode {change.new.mode:o}\n"
        old_lines = self._read_text_lines(change.old)
        new_lines = self._read_text_lines(change.new)
        if old_lines is None or new_lines is None:
            return f"{header}The file is binary, large or not saved.\n"
        old_name = os.devnull if change.old == ABSENT else f"a/{name}"
        new_name = os.devnull if change.new == ABSENT else f"b/{name}"
        lines = unified_diff(old_lines, new_lines, old_name, new_name)
        return header + "".join(line if line.endswith("\n") else line + _NO_NEWLINE for line in lines)

    def _read_text_lines(self, version: FileVersion) -> list[str] | None:
        """Return a version's lines with their newlines, or None if it is unsaved, binary or too long for a diff."""
        if version == ABSENT:
            return []
        data = self._journal.read(version)
        if data is None or b"\0" in data or data.count(b"\n") > DIFF_LINES_MAX:
            return None
        # Unlike `splitlines`, this splits only at "\n", as git does.
        return re.findall(r"[^\n]*\n|[^\n]+", data.decode(errors="replace"))


def _describe_unsaved(path: bytes, checkout: bytes) -> str:
    return f"{restore.relative(path, checkout)[-200:]} could not be saved"


def _run_briefly(job: Iterator[None]) -> Iterator[None]:
    """Run a job for at most `WAIT_S`."""
    until_s = monotonic() + model.WAIT_S
    for _ in job:
        if monotonic() >= until_s:
            return
        yield
