"""The requests that the process of the snapshots serves.

Each method is a generator. Between two of its steps other requests take their turn, and the journal is committed.
"""

from __future__ import annotations

import os
import re
from contextlib import closing
from difflib import unified_diff
from itertools import islice, takewhile
from time import monotonic, time
from typing import TYPE_CHECKING, Any

import msgspec

from claudebench.errors import Conflict, InvalidParams, NotFound
from claudebench.undo import history, model, restore
from claudebench.undo.authors import ChangeAuthors, RunningCall
from claudebench.undo.journal import ABSENT, is_within
from claudebench.undo.losses import describe_loss
from claudebench.undo.plan import WRITES, SelectedCalls, UndoPlanner
from claudebench.undo.scanner import Scanner

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

    from claudebench.undo.journal import FileVersion, Journal

PATHS_MAX = 20
DIFF_BYTES_MAX = 1_000_000
DIFF_LINES_MAX = 20_000
TOO_SLOW = f"the checkout was not scanned within {model.WAIT_S:g} seconds"
DISK_FULL = "the disk of the snapshots is nearly full"
EXCLUDE = "put a file CACHEDIR.TAG into directories that need no undo"
LATE_CALLS_MIN = 30  # fewer are usual during the first snapshot
_NO_NEWLINE = "\n\\ No newline at end of file\n"
_OF_TARGET = """('c-' || id = :target OR :workspace IN (workspace, '')
    AND (:target IN ('', task, agent) OR agent BETWEEN :target || '.' AND :target || '.~'))"""
_COUNTS = """SELECT count(*) FILTER (WHERE old_mode = 0), count(*) FILTER (WHERE old_mode AND new_mode),
    count(*) FILTER (WHERE new_mode = 0), count(undone_by)"""
_FILES = "FROM authors JOIN changes ON change = id WHERE call = ? AND NOT is_history AND (old_mode | new_mode) & 32768"


class UndoRequests:
    """`background` has the scans that nobody waits for."""

    def __init__(self, journal: Journal, limits: model.UndoLimits) -> None:
        self._journal = journal
        self._limits = limits
        self._authors = ChangeAuthors(journal)
        self._scanner = Scanner(journal, self._authors.record)
        self.background: list[Iterator[None]] = []

    def resume(self, tokens: set[str]) -> None:
        """Take over from a process that has ended. Of its calls, those with one of the tokens are still running."""
        for id_, running in self._journal.run("SELECT id, running FROM calls WHERE running NOT NULL").fetchall():
            if not running:
                restore.settle(self._journal, self._scanner, id_)
                continue
            token, call = msgspec.msgpack.decode(running, type=tuple[str, RunningCall])
            call.id = id_
            self._authors.running[token] = call
            if token not in tokens:
                self.background.append(self.end(token, is_late=True))

    def prepare(self, workspace: str, directory: str) -> None:
        """Begin the first snapshot of a checkout."""
        places = (os.path.realpath(directory),)
        start = model.CallStart(workspace=workspace, agent="", summary="", directories=places, runs_git=True)
        self.background.append(self._scan(workspace, RunningCall.locate(start, self._scanner.roots).roots))

    def begin(self, token: str, start: model.CallStart, until_s: float) -> Generator[None, None, model.CallSnapshot]:
        """Save what a call can change. At the monotonic time `until_s`, it runs whether or not that is done."""
        call = RunningCall.locate(start, self._scanner.roots)
        problem = ""
        if not call.roots:
            return model.CallSnapshot(is_in_checkout=False)
        scan = self._scan_for(call)
        for _ in scan:
            if monotonic() > until_s:
                self.background.append(scan)
                break
            yield
        if monotonic() > until_s:
            call.is_sure = False
            problem = TOO_SLOW
        elif self._journal.is_disk_full:
            problem = DISK_FULL
        elif b"/.git/" in call.roots[0]:  # all its files count as git's own
            problem = "the checkout is inside of a directory .git"
        elif unsaved := next(filter(None, map(self._journal.find_unsaved, (*call.files, *call.discarded))), b""):
            problem = f"{restore.relative(unsaved, call.roots[0])[-200:]} could not be saved"
        running = msgspec.msgpack.encode((token, call))
        call.id = self._journal.add_call(start.workspace, start.agent, start.summary, call.roots, running)
        if problem:
            self._journal.update_call(call.id, not_saved=problem)
        self._authors.running[token] = call
        return model.CallSnapshot(problem)

    def end(
        self, token: str, *, has_run: bool = True, is_late: bool = False, since_s: float = 0
    ) -> Generator[None, None, model.EndedCall | None]:
        """Find what a call has changed. It `is_late` if it may have ended long ago, so a person has worked since."""
        if not (call := self._authors.running.pop(token, None)):
            return None
        self._authors.running[token] = call  # now the latest of its agent, which gets the changes
        yield from self._scan_for(call) if has_run else ()
        del self._authors.running[token]
        if not is_late:
            self._authors.confirm(call, since_s if has_run else time())
        self._journal.update_call(call.id, running=None)
        if due := [root for root in call.trees if self._scanner.watcher.is_due(root)]:
            self.background.append(self._scanner.scan(due, is_full=True))
        if not (changes := self._journal.list_changes([call.id], with_undone=True)):
            self._journal.run("DELETE FROM calls WHERE id = ? AND not_saved = ''", (call.id,))
            self._journal.update_call(call.id, is_listed=has_run)
            return None
        has_files = self._journal.read_value("SELECT is_listed FROM calls WHERE id = ?", call.id)
        # If a damaged repository ends this process, the next one must not read it again, nor hide the call.
        self._journal.update_call(call.id, is_listed=True)
        self._journal.commit()
        lost = list(history.find_lost_references(self._journal, changes))
        objects = ["objects"] if any(history.find_lost_objects(self._journal, changes, lost)) else []
        names = ", ".join(dict.fromkeys([each.name for each in lost] + objects))
        self._journal.update_call(call.id, history=names[:200], is_listed=bool(has_files or names))
        if not (has_files or names):
            return None
        files = self._journal.read_value(f"SELECT count(*) {_FILES}", call.id)
        return model.EndedCall(f"c-{call.id}", files, describe_loss(self._journal, call, changes))

    def is_own_work(self, start: model.CallStart, committed: dict[str, str]) -> bool:
        """Return whether the session of a call alone has changed some files since they had their `committed` ids."""
        query = """SELECT change, old_mode, lower(hex(old_content)), new_content, workspace, agent, is_sure FROM changes
            JOIN authors ON change = changes.id JOIN calls ON call = calls.id WHERE path = ? ORDER BY change DESC"""
        deleted = {content for (content,) in self._journal.run("SELECT old_content FROM changes WHERE new_mode = 0")}
        own = start.workspace, start.agent.partition(".")[0], True
        for path, blob in committed.items():
            rows = self._journal.run(query, (os.fsencode(path),)).fetchall()
            # A new file with the content of a deleted one was moved, and may be anybody's.
            first = next((id_ for id_, mode, old, new, *_ in rows if old == blob and (mode or new not in deleted)), 0)
            authors = {(space, agent.partition(".")[0], sure) for id_, *_, space, agent, sure in rows if id_ >= first}
            if not first or authors != {own} or not self._journal.get(os.fsencode(path))[1].is_copied:
                return False
        return True

    def set_task(self, call: str, task: str) -> None:
        self._journal.update_call(int(call[2:]), task=task)

    def list_calls(self, workspace: str, target: str, limit: int) -> Generator[None, None, model.SavedCalls]:
        """List the latest calls of a workspace ('' for all), or of a target in it."""
        until_s = monotonic() + model.WAIT_S
        for call in list(self._authors.running.values()):  # one that a person has interrupted may have no end yet
            yield from takewhile(lambda _: monotonic() < until_s, self._scan_for(call))
        columns = "id, began_s, roots, workspace, agent, task, summary, history, not_saved"
        query = f"SELECT {columns} FROM calls WHERE is_listed AND {_OF_TARGET} ORDER BY id DESC"
        with closing(self._journal.run(query, {"workspace": workspace, "target": target})) as found:
            rows = [*islice((row for row in found if target or self._can_be_undone(row[0], row[2])), limit)]
        return model.SavedCalls([self._describe_call(*row) for row in rows])

    def _can_be_undone(self, call: int, roots: bytes) -> bool:
        """A checkout that is gone comes back only with the call that has deleted it."""
        root = roots.partition(b"\0")[0]
        query = "SELECT 1 FROM authors JOIN changes ON change = id WHERE call = ?"
        return os.path.isdir(root) or bool(self._journal.read_value(f"{query} AND path = ?", call, root))

    def undo(self, selection: model.UndoSelection, fingerprint: str = "") -> Generator[None, None, model.UndoPlan]:
        """Return the steps of an undo. With the fingerprint of these steps, carry them out."""
        calls, workspace, roots = yield from self._select(selection)
        changed = {each.path for each in self._journal.list_changes(calls, with_undone=True)}
        if not (calls := {call: own for call, own in calls.items() if own[1] in changed or os.path.isdir(own[1])}):
            raise Conflict("the checkout is gone; to revert a task that has landed, use `claudebench review reject`")
        planner = UndoPlanner(self._journal, self._scanner, calls, selection)
        for name in selection.only:
            if not any(is_within(path, each) for each in planner.locate(name) for path in changed):
                raise NotFound(f"no change of {name} by {selection.target} is saved; check the path")
        steps = planner.plan()
        undo_id = ""
        found = restore.fingerprint(steps)
        if fingerprint and fingerprint != found:
            raise Conflict("the files have changed since the preview, so nothing was undone; repeat the command")
        if fingerprint and any(step.writes for step in steps):
            call = self._journal.add_call(workspace, "", f"undo {selection.target}", roots, b"")
            restore.carry_out(self._journal, self._scanner, call, steps, planner.cancelled)
            undo_id = f"c-{call}"
        shown = restore.describe(steps, roots[0])
        return model.UndoPlan(
            calls=[f"c-{each}" for each in calls],
            agents=sorted(planner.agents),
            workspace=workspace,
            checkout=roots[0].decode(errors="replace"),
            steps=self._describe_unsaved(calls) + shown,
            files=sum(each.files or 1 for each in shown if each.action in WRITES),
            fingerprint=found,
            undo_id=undo_id,
        )

    def diff(self, selection: model.UndoSelection) -> Generator[None, None, model.UndoDiff]:
        calls, _, roots = yield from self._select(selection)
        only = UndoPlanner(self._journal, self._scanner, calls, selection).only
        text = ""
        for change in reversed(self._journal.list_changes(calls, with_undone=True)):
            is_named = not only or any(is_within(change.path, each) for each in only)
            if is_named and not (change.is_history or change.old.is_directory or change.new.is_directory):
                text += self._compare(restore.relative(change.path, roots[0]), change.call, change.old, change.new)
                if len(text) > DIFF_BYTES_MAX:
                    break
                yield
        return model.UndoDiff(text[:DIFF_BYTES_MAX], len(text) > DIFF_BYTES_MAX)

    def forget(self, name: str) -> model.ForgottenFiles:
        path = os.fsencode(name)
        if any(is_within(root, path) for root in self._scanner.roots if os.path.lexists(root)):
            raise InvalidParams(f"{name} is or contains a whole checkout; name a file or a directory in it")
        self._scanner.watcher.reset()  # copies of it have to be saved again
        return model.ForgottenFiles(*self._journal.forget(path))

    def save_again(self, name: str) -> None:
        self._scanner.watcher.reset()
        if not self._journal.save_again(os.fsencode(name)):
            others = ", ".join(sorted(each.decode(errors="replace") for each in self._journal.forgotten))[:1000]
            raise NotFound(f"{name} was not forgotten; the forgotten paths are: {others or 'none'}")

    def find_problems(self) -> list[str]:
        """Return what keeps snapshots from being complete, each with what to do."""
        journal = self._journal
        damaged = f"{self._journal.folder}/{model.DAMAGED}"
        unsaved = next(filter(None, map(journal.find_unsaved, self._scanner.roots)), b"").decode(errors="replace")
        is_at_limit = not journal.is_disk_full and not journal.has_room(model.FIRST_SCAN_SHARE)
        late = journal.read_value("SELECT sum(not_saved = ?) FROM calls WHERE began_s > ?", TOO_SLOW, time() - 3_600)
        problems = {
            f"for {late} calls of the last hour, {TOO_SLOW}; {EXCLUDE}": (late or 0) >= LATE_CALLS_MIN,
            f"{DISK_FULL}, so nothing new is saved; free some space": journal.is_disk_full,
            f"the snapshots were damaged, so earlier calls cannot be undone; delete {damaged}": os.path.exists(damaged),
            f"some files, such as {unsaved}, do not fit; raise undo_max_mb, or {EXCLUDE}": unsaved and is_at_limit,
        }
        return [text for text, applies in problems.items() if applies]

    def expire(self) -> Iterator[None]:
        is_short = not self._journal.has_room(model.FIRST_SCAN_SHARE)
        self._scanner.expire_roots(time() - (model.KEPT_S if is_short else self._limits.days * 86_400))
        yield from self._journal.expire()

    def _scan(self, workspace: str, roots: list[bytes]) -> Iterator[None]:
        self._authors.enter(workspace, roots)
        return self._scanner.scan(roots)

    def _scan_for(self, call: RunningCall) -> Iterator[None]:
        yield from self._scan(call.start.workspace, call.trees)
        for path, root in call.files.items() if not call.trees else ():
            self._authors.enter(call.start.workspace, [root])
            self._scanner.scan_file(root, path)
            yield

    def _select(self, selection: model.UndoSelection) -> Generator[None, None, tuple[SelectedCalls, str, list[bytes]]]:
        """Scan the checkouts of a target. Return its calls with agent and checkout, its workspace, and its roots."""
        shown = "TRUE" if selection.only else "(is_listed OR running NOT NULL)"  # others changed only git's own files
        query = f"SELECT id, agent, roots, workspace FROM calls WHERE {shown} AND {_OF_TARGET} ORDER BY id DESC"
        if not (rows := self._journal.run(query, msgspec.structs.asdict(selection)).fetchall()):
            raise NotFound(f"no changes of {selection.target} are saved; `claudebench undo` lists the latest")
        roots = [*dict.fromkeys(root for row in rows for root in row[2].split(b"\0"))]
        yield from self._scan(rows[0][3], roots)
        return {id_: (agent, own.partition(b"\0")[0]) for id_, agent, own, _ in rows}, rows[0][3], roots

    def _describe_unsaved(self, calls: SelectedCalls) -> list[model.UndoStep]:
        """A call without a complete snapshot may have changed files of which the journal knows nothing."""
        reasons = {call: self._journal.read_value("SELECT not_saved FROM calls WHERE id = ?", call) for call in calls}
        detail = "may have changed more, because {}"
        return [model.UndoStep("lost", f"c-{call}", 0, detail.format(why)) for call, why in reasons.items() if why]

    def _describe_call(self, id_: int, began_s: float, roots: bytes, *texts: Any) -> model.SavedCall:
        root = roots.partition(b"\0")[0]
        names = ("workspace", "instance_id", "task", "summary", "history", "not_saved")
        created, changed, deleted, undone = self._journal.run(f"{_COUNTS} {_FILES}", (id_,)).fetchone()
        paths = self._journal.run(f"SELECT DISTINCT path {_FILES} ORDER BY path LIMIT {PATHS_MAX}", (id_,))
        return model.SavedCall(
            id=f"c-{id_}",
            checkout=root.decode(errors="replace"),
            age_ms=max(int((time() - began_s) * 1000), 0),
            created=created,
            changed=changed,
            deleted=deleted,
            undone=undone,
            paths=[restore.relative(path, root) for (path,) in paths],
            **dict(zip(names, texts, strict=True)),
        )

    def _compare(self, name: str, call: int, *versions: FileVersion) -> str:
        (old, new), texts = versions, [b"" if each == ABSENT else self._journal.read(each) for each in versions]
        head = f"diff c-{call} {name}\n"
        if old.mode and new.mode and old.mode != new.mode:
            head += f"old mode {old.mode:o}\nnew mode {new.mode:o}\n"
        if any(text is None or b"\0" in text or text.count(b"\n") > DIFF_LINES_MAX for text in texts):
            return f"{head}The file is binary, large or not saved.\n"
        before, after = (re.findall(r"[^\n]*\n|[^\n]+", (text or b"").decode(errors="replace")) for text in texts)
        names = f"a/{name}" if old.mode else os.devnull, f"b/{name}" if new.mode else os.devnull
        lines = unified_diff(before, after, *names)
        return head + "".join(line if line.endswith("\n") else line + _NO_NEWLINE for line in lines)
