"""Three agents and a user change a real directory at random, and calls, agents, tasks and undos are undone.

The model knows who has really done what. It compares the directory before and after each action, and does not read the
journal. Each line that anybody writes is a unique token, and lines that can be edited are apart, so they can be merged.

The actors are generators, which take turns between any two steps of a request. They avoid only what no observer can
tell apart: the user works while no command runs, and nobody touches a file that the edit of another agent names.
"""

from __future__ import annotations

import math
import os
import shutil
import stat
from collections import Counter
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, cast

from tests.support.undo_requests import LocalSnapshots

from claudebench.agents.undo.model import CallStart, UndoSelection
from claudebench.errors import Conflict, NotFound

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator

    from claudebench.agents.undo.model import EndedCall, UndoPlan

AGENTS = ("ada", "bob", "cy")
TASKS = ("t-1", "t-2", "t-3", "t-4")
PATHS = ("a", "b", "c", "d", "e", "d/a", "d/b", "d/e", "e/a", "d/e/a", "a/b")
EDITED = (1, 5, 9)  # numbers of lines
LINES = 11
Entry = dict[str | int, str]
"""The `kind` and `mode` of a path, and its lines by number. The target of a link is its line 0. Empty if absent."""
Tree = dict[str, Entry]


@dataclass(eq=False)
class ModelCall:
    """A call, an undo, or an action of the user. `reserved` is the path that an edit keeps others from."""

    agent: str = ""
    id: str = ""
    task: str = ""
    reserved: str = ""
    overlaps: bool = False  # with the command of another agent, so the author of its changes may be unknown
    added: set[str] = field(default_factory=set)  # the tokens of which it has added a copy to the tree
    removed: set[str] = field(default_factory=set)  # the tokens of which it has removed a copy


@dataclass
class ModelChange:
    """What a call has really done to a path."""

    call: ModelCall
    path: str
    old: Entry
    new: Entry

    @property
    def aspects(self) -> set[str | int]:
        """The keys of the entry that have changed."""
        return {key for key in self.old | self.new if self.old.get(key) != self.new.get(key)}

    @property
    def is_edit(self) -> bool:
        """Whether only lines or the mode of a file have changed."""
        return self.old.get("kind") == "file" and self.aspects <= {"mode", *EDITED}


def is_within(path: str, directory: str) -> bool:
    """Return whether a path is a directory or is below it."""
    return f"{path}/".startswith(f"{directory}/")


def are_related(one: str, other: str) -> bool:
    """Return whether one of two paths contains the other."""
    return is_within(one, other) or is_within(other, one)


def read_entries(directory: Path, prefix: str = "") -> Tree:
    """Return everything below a directory."""
    tree: Tree = {}
    for each in (each for each in list(os.scandir(directory)) if each.name != ".git"):
        path = prefix + each.name
        mode = oct(stat.S_IMODE(each.stat(follow_symlinks=False).st_mode))
        if each.is_symlink():
            tree[path] = {"kind": "link", 0: str(Path(each).readlink())}
        elif each.is_dir():
            tree |= {path: {"kind": "directory", "mode": mode}, **read_entries(Path(each), f"{path}/")}
        else:
            tree[path] = {"kind": "file", "mode": mode}
            tree[path].update(enumerate(Path(each).read_text().splitlines()))
    return tree


def count_tokens(tree: Tree) -> Counter[str]:
    """Return the number of copies of each token."""
    return Counter(value for entry in tree.values() for value in entry.values() if value.startswith("token"))


class SharedCheckout:
    """One run. `seen` counts the actions of plans and the checks, to show that they were not idle."""

    def __init__(self, folder: Path, seed: int) -> None:
        self.random = Random(seed)
        self.numbers = count()
        self.root = folder / "shop"
        (self.root / ".git").mkdir(parents=True)
        self.snapshots = LocalSnapshots(folder / "data")
        self.requests = self.snapshots.requests
        self.tree: Tree = {}
        self.changes: list[ModelChange] = []
        self.calls: list[ModelCall] = []  # that have begun
        self.open: list[ModelCall] = []  # from the request to begin until the reply to the end
        self.paused, self.version = "", 0  # the agent that is being undone; grows with all that can change a plan
        self.log: list[str] = []
        self.seen: Counter[str] = Counter()
        self.doubled: set[str] = set()
        self.undone: set[ModelCall] = set()  # the calls that were undone together with others
        for path in self.random.sample(PATHS, 8):
            self.act(ModelCall(), "create", path)

    def run(self, undos: int) -> None:
        """Let the actors take turns until the user has made a number of undos."""
        actors = {agent: self.work(agent) for agent in AGENTS} | {"person": self.type(), "undo": self.take_back()}
        turn_max = self.random.choice((3, 30, 300))
        while self.seen["undos"] < undos:
            name = self.random.choice([each for each in actors if each != self.paused])
            for _ in range(self.random.randint(1, turn_max)):
                if next(actors[name]):  # it has finished something
                    break

    # -- the actors

    def work(self, agent: str) -> Iterator[bool | None]:
        """Make edits and run commands."""
        while True:
            yield True
            call = ModelCall(agent)
            path = self.random.choice(PATHS)
            if self.random.random() < 0.5:
                start = CallStart(
                    workspace="w",
                    agent=agent,
                    summary="",
                    directories=(str(self.root),),
                    written_globs=(f"{self.root}/**",),
                )
                commands = [each for each in self.open if not each.reserved]
                if commands and self.random.random() < 0.8:  # most are alone, so that they can be undone
                    continue
                for other in commands:
                    call.overlaps = other.overlaps = True
            elif self.is_free(call, self.find_first_missing(path)):
                start = CallStart(workspace="w", agent=agent, summary="", files=(str(self.root / path),))
                call.reserved = self.find_first_missing(path)
            else:
                continue
            self.open.append(call)
            yield from self.requests.begin(agent, start, math.inf)
            self.calls.append(call)
            self.version += 1
            self.log.append(f"{agent} begins {call.reserved}")
            for _ in range(1 if call.reserved else self.random.randint(1, 3)):
                yield None
                if not call.reserved:
                    self.act_at_random(call)
                elif self.find_first_missing(path) == call.reserved:
                    self.act(call, "edit" if path in self.tree else "create", path)
            if ended := (yield from self.end(agent)):
                call.id, call.task = ended.id, self.random.choice(TASKS)
                self.requests.set_task(call.id, call.task)
            self.open.remove(call)
            self.log.append(f"{agent} ends {call.id} {call.task}")

    def end(self, agent: str) -> Generator[None, None, EndedCall | None]:
        """End a call. Any step can change a plan, because the call's changes are confirmed before the reply."""
        request = self.requests.end(agent)
        while True:
            self.version += 1
            try:
                next(request)
            except StopIteration as reply:
                return cast("EndedCall | None", reply.value)
            yield

    def type(self) -> Iterator[bool | None]:
        """Change files as the user."""
        while True:
            yield True
            if all(each.reserved for each in self.open):
                self.act_at_random(ModelCall())

    def take_back(self) -> Iterator[bool | None]:
        """Undo something, and sometimes that undo at once."""
        while True:
            yield True
            ids = [each.id for each in self.calls if each.id]
            if ids and self.random.random() < 0.5:
                target = self.random.choice(self.random.choice((ids[-3:], ids[-3:], ids, AGENTS, TASKS)))
                undone = yield from self.undo(target)
                while undone and self.random.random() < 0.4:
                    (undo_id, former), version = undone, self.version
                    undone = yield from self.undo(undo_id)
                    if self.version == version + bool(undone):
                        assert self.tree == former, "the undo of an undo gives the former tree"
                        self.seen["undone undos"] += 1

    def undo(self, target: str) -> Generator[None, None, tuple[str, Tree] | None]:
        """Plan an undo, carry it out and check it. Return its id and the tree before it."""
        selection = UndoSelection("w", target)
        version = self.version
        self.paused = target
        try:
            plan = yield from self.requests.undo(selection)
            calls = [each for each in self.calls if target in (each.id, each.agent, each.task)]
            done = yield from self.requests.undo(selection, plan.fingerprint)
        except NotFound:
            return None
        except Conflict:
            assert self.version != version, "only a change makes a plan stale"
            return None
        finally:
            self.paused = ""
        self.log.append(
            f"undo {target} as {done.undo_id}: {[(each.action, each.path, each.detail) for each in done.steps]}"
        )
        before = self.tree
        after = read_entries(self.root)
        self.check_nothing_is_lost(calls, before, after)
        self.check_steps(done, before, after)
        if self.version == version:
            assert done.steps == plan.steps, f"the plan is what happens: {plan.steps}"
        # Only its end confirms the work of a call. A call that was undone with others is not undone again, even if
        # their changes of a path cancelled out, so that the first undo left that path alone.
        if self.version == version and not set(calls) & {*self.open, *self.undone}:
            self.check_taken_back(calls, before, after)
        self.seen.update(["undos", *(each.action for each in done.steps)])
        if not done.undo_id:
            return None
        if len(calls) > 1:
            self.undone.update(calls)
        self.calls.append(ModelCall(id=done.undo_id))
        self.record(self.calls[-1])
        return done.undo_id, before

    # -- their actions

    def act_at_random(self, call: ModelCall) -> None:
        """Do anything that a command can do."""
        action = self.random.choice(("edit",) * 6 + ("create", "delete", "rename", "chmod", "link", "mkdir", "replace"))
        is_new = action in ("create", "link", "mkdir", "replace") or not self.tree
        self.act(call, action, self.random.choice(PATHS if is_new else sorted(self.tree)))

    def act(self, call: ModelCall, action: str, path: str) -> None:
        """Carry out an action, if it is possible. What is in the way of a new file, link or directory is deleted."""
        file = self.root / path
        kind = self.tree.get(path, {}).get("kind")
        other = self.random.choice(PATHS)
        if not self.is_free(call, self.find_first_missing(path), spares_entries=action == "chmod"):
            return
        if action == "edit" and kind == "file":
            lines = file.read_text().splitlines(keepends=True)
            lines[self.random.choice(EDITED)] = f"{self.make_token()}\n"
            file.write_text("".join(lines))
        elif action == "chmod" and kind in ("file", "directory"):
            file.chmod(self.random.choice((0o700, 0o755, 0o775)))
        elif action == "delete":
            self.delete(path)
        elif action == "rename" and kind and not are_related(path, other):
            if self.is_free(call, self.find_first_missing(other)):
                file.rename(self.make_room(other))
        elif action == "replace" or (action == "create" and not kind):
            self.make_room(path).write_text("".join(f"{self.make_token()}\n" for _ in range(LINES)))
        elif action == "link":
            self.make_room(path).symlink_to(self.random.choice(("d", "e", self.make_token())))
        elif action == "mkdir":
            self.make_room(path).mkdir()
        self.log.append(f"{call.agent or 'person'}: {action} {path} {other if action == 'rename' else ''}")
        self.record(call)

    def make_token(self) -> str:
        """Return a line that nobody has written before."""
        return f"token{next(self.numbers)}"

    def find_first_missing(self, path: str) -> str:
        """Return the highest directory that has to be made for a path, or else the path."""
        parents = [str(each) for each in reversed(Path(path).parents[:-1])]
        return next((each for each in parents if self.tree.get(each, {}).get("kind") != "directory"), path)

    def is_free(self, call: ModelCall, path: str, *, spares_entries: bool = False) -> bool:
        """Return whether a change of a path leaves the files of other running edits alone."""
        touches = is_within if spares_entries else are_related
        return not any(touches(path, each.reserved) for each in self.open if each.reserved and each is not call)

    def make_room(self, path: str) -> Path:
        """Return a path after deleting it, and making its directories."""
        self.delete(self.find_first_missing(path))
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        return self.root / path

    def delete(self, path: str) -> None:
        """Delete whatever is at a path."""
        if self.tree.get(path, {}).get("kind") == "directory":
            shutil.rmtree(self.root / path)
        elif path in self.tree:
            (self.root / path).unlink()

    def record(self, call: ModelCall) -> None:
        """Note what has changed as the work of a call."""
        before = self.tree
        self.tree = read_entries(self.root)
        changes = [
            ModelChange(call, path, before.get(path, {}), self.tree.get(path, {})) for path in before | self.tree
        ]
        self.changes += [each for each in changes if each.aspects]
        call.added |= set(count_tokens(self.tree) - count_tokens(before))
        call.removed |= set(count_tokens(before) - count_tokens(self.tree))
        self.version += 1

    # -- what must be true

    def check_nothing_is_lost(self, calls: list[ModelCall], before: Tree, after: Tree) -> None:
        """Only what the calls have added disappears, and only what they have removed comes back."""
        lost = count_tokens(before).keys() - count_tokens(after) - {token for call in calls for token in call.added}
        assert not lost - self.doubled, f"the lines of others stay in the tree: {lost}"
        # Half an undo of a rename leaves two copies. If somebody destroys the original, the other may still go.
        self.doubled |= {token for token, count in count_tokens(after).items() if count > 1}
        # The original can also be destroyed first, after an undo has moved it. Undoing that undo then makes the copy.
        if not any(call.agent for call in calls):
            restored = count_tokens(after).keys() - count_tokens(before)
            self.doubled |= restored - {token for call in calls for token in call.removed}
        for path in before | after:
            old = before.get(path, {})
            new = after.get(path, {})
            if not old and any(each.startswith(f"{path}/") for each in after):
                continue  # a directory for something that has come back
            own = [each for each in self.changes if each.path == path and each.call in calls]
            reverted = list(own)
            is_free = not old or any(not each.old for each in own)  # or the undo removes what the calls have put there
            if is_free and any(call.overlaps for call in calls):
                # A deletion of uncertain authorship is reverted too, because that destroys nothing.
                reverted += [each for each in self.changes if each.path == path and each.call.overlaps]
            for key in ModelChange(ModelCall(), path, old, new).aspects:
                assert key not in old or any(each.new.get(key) == old[key] for each in own), f"{path} lost {key}"
                assert key not in new or any(each.old.get(key) == new[key] for each in reverted), f"{path} got {key}"

    def check_steps(self, plan: UndoPlan, before: Tree, after: Tree) -> None:
        """Each changed path is in a step that writes, and exactly those steps have changed their path."""
        changed = {path for path in before | after if before.get(path) != after.get(path)}
        written = {each.path.rstrip("/") for each in plan.steps if each.action not in ("skip", "unsure", "lost")}
        skipped = {each.path.rstrip("/") for each in plan.steps} - written
        # An unsure path can have a second step for its certain changes, which the row of its directory includes.
        unsure = {each.path.rstrip("/") for each in plan.steps if each.action == "unsure"}
        skipped -= {path for path in unsure if any(is_within(path, each) for each in written)}
        assert written <= changed, "each step happens"
        assert not skipped & changed, "a skipped path is left alone"
        assert all(any(is_within(path, each) for each in written) for path in changed), "each change is in a step"

    def check_taken_back(self, calls: list[ModelCall], before: Tree, after: Tree) -> None:
        """Edits go unless others have changed the same line since. Everything goes if nobody was in the way."""
        own = [each for each in self.changes if each.call in calls]
        may_be_shared = any(call.overlaps for call in calls)
        expected = dict(before)
        is_all_expected = not may_be_shared
        for path in {each.path for each in own}:
            mine = [each for each in own if each.path == path]
            since = self.changes[next(at for at, each in enumerate(self.changes) if each is mine[0]) :]
            others = [each for each in since if each.call not in calls and are_related(each.path, path)]
            aspects = {key for each in mine for key in each.aspects}
            is_clear = not may_be_shared or not any(each.call.overlaps for each in self.changes if each.path == path)
            are_edits = all(each.is_edit for each in mine + others)
            if is_clear and are_edits and not any(each.aspects & aspects for each in others):
                expected[path] = before[path] | {key: mine[0].old[key] for key in aspects}
                assert after.get(path) == expected[path], f"the edits of {path} are taken back"
                self.seen["edits taken back"] += 1
            elif others:
                is_all_expected = False
            else:
                expected[path] = mine[0].old
        if is_all_expected:
            assert after == {path: entry for path, entry in expected.items() if entry}, "everything is taken back"
            self.seen["all taken back"] += bool(own)
