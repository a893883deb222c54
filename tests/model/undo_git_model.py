"""Two agents, a user, a colleague and a background program work on one repository with real git.

The agents and the user edit, commit, pull, rebase, merge, stash and switch branches. They resolve a conflict by keeping
both sides. The colleague commits upstream. The background program writes during calls and between them, but not to a
file that the running call names, because no observer could tell the two writers apart.

Each line is unique, and the model notes who added or deleted it. The checks compare only these notes with the files
before and after an undo. They read neither the journal nor git's history.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections import Counter
from contextlib import contextmanager, nullcontext
from itertools import count
from random import Random
from typing import TYPE_CHECKING

from tests.support.undo import GIT_USER, write_files
from tests.support.undo_requests import LocalSnapshots

from claudebench.errors import NotFound

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from claudebench.agents.undo.model import UndoPlan

AGENTS = ("ada", "bob")
FILES = ("a", "b", "lib/c", "lib/d")
BRANCHES = ("main", "one", "two")
LINES = 60
COMMIT = "git add -A; git commit -qm work"
PULL = "git pull --rebase origin main"
CONTINUE = "git add -A; if test -d .git/rebase-merge; then git rebase --continue; else git commit -qm merge; fi"
WORKFLOWS = {  # each command is one call
    "commit": [COMMIT],
    "pull": [f"{COMMIT}; git pull --no-rebase origin main"],
    "pull --rebase": [f"{COMMIT}; {PULL}"],
    "autostash": ["git pull --rebase --autostash origin main"],
    "stash": ["git stash", PULL, "git stash pop"],
    "rebase": [COMMIT, "git rebase BRANCH"],
    "merge": [COMMIT, "git merge BRANCH"],
    "switch": [COMMIT, "git switch BRANCH"],
    "switch with changes": ["git switch BRANCH"],
}
_MARKER = re.compile(r"^[<=>]{7}.*\n", re.MULTILINE)


class BusyRepository:
    """One run. `seen` counts the actions and the checked lines, to show that the checks were not idle."""

    def __init__(self, folder: Path, seed: int) -> None:
        self.random = Random(seed)
        self.numbers = count()
        self.root = folder / "shop"
        self.upstream = folder / "upstream"
        self.log: list[str] = []
        self.seen: Counter[str] = Counter()
        self.added_by: dict[str, str] = {}
        self.deleted_by: dict[str, str] = {}
        self.undone: set[str] = set()  # an undo is not committed, so git can bring these lines back
        # As in a worker's worktree, nobody else writes during a call, and all changes count as certain.
        self.is_private = seed % 3 == 0
        write_files(self.upstream, {name: "".join(f"{name} line {n}\n" for n in range(LINES)) for name in FILES})
        self.shell(f"git init -b main; {COMMIT}; git clone . ../shop", self.upstream)
        self.shell("git branch one; git branch two")
        self.snapshots = LocalSnapshots(folder / "data")

    def run(self, undos: int) -> None:
        """Let everybody work, and undo an agent from time to time."""
        for _ in range(undos):
            for _ in range(self.random.randint(3, 9)):
                actor = self.random.choice(("ada", "ada", "bob", "user"))
                self.random.choice((self.edit, self.edit, self.use_git, self.use_git, self.run_tests))(actor)
                self.write_in_background()
            self.undo(self.random.choice(("ada", *AGENTS)))

    # -- the actions

    def edit(self, actor: str) -> None:
        """Change a file, and sometimes commit and pull in the same call."""
        name = self.random.choice((*FILES, *FILES, f"new{next(self.numbers)}"))
        rest = self.random.choice(("", "", COMMIT, f"{COMMIT}; {PULL}"))
        with self.calling(actor, f"echo > {name}; {rest}", named=[name]):
            self.write(actor, self.root, name)
            self.shell(rest)
        self.resolve_conflicts(actor)

    def use_git(self, actor: str) -> None:
        """Run a workflow after the colleague has committed something."""
        self.write("colleague", self.upstream, self.random.choice((*FILES, f"new{next(self.numbers)}")))
        self.shell(COMMIT, self.upstream)
        self.shell("git stash clear")  # so that nobody pops a stash of somebody else
        workflow = self.random.choice(list(WORKFLOWS))
        self.seen[f"git {workflow}"] += 1
        for template in WORKFLOWS[workflow]:
            command = template.replace("BRANCH", self.random.choice(BRANCHES))
            with self.calling(actor, command, named=list(FILES) if workflow == "stash" else []):
                self.shell(command)
            self.resolve_conflicts(actor)

    def run_tests(self, actor: str) -> None:
        """Run a command that writes nothing, while the user edits or uses git."""
        if not self.is_private:
            with self.calling(actor, "sh test.sh", named=[]):
                self.random.choice((self.edit, self.use_git))("user")

    def resolve_conflicts(self, actor: str) -> None:
        """Keep both sides of each conflict, and continue until git has finished."""
        while names := [name for name, text in self.read_files().items() if _MARKER.search(text)]:
            self.seen["conflicts"] += 1
            with self.calling(actor, f"tee {' '.join(names)}", named=names):
                for name in names:
                    lines = _MARKER.sub("", (self.root / name).read_text()).splitlines(keepends=True)
                    (self.root / name).write_text("".join(dict.fromkeys(lines)))
            with self.calling(actor, CONTINUE, named=[]):
                self.shell(CONTINUE)
        if any((self.root / ".git" / name).exists() for name in ("MERGE_HEAD", "rebase-merge")):
            with self.calling(actor, "git rebase --abort || git merge --abort", named=[]):
                self.shell("git rebase --abort || git merge --abort")

    @contextmanager
    def calling(self, actor: str, command: str, named: list[str]) -> Iterator[None]:
        """Let a block count as a call, if the actor is an agent."""
        self.log.append(f"{actor}: {command}")
        call = self.snapshots.calling(self.root, actor, "" if self.is_private else command)
        with call if actor in AGENTS else nullcontext():
            yield
            if not self.is_private:
                self.write_in_background(*named)
        self.log.append(f"{actor} has finished")

    def write_in_background(self, *spared: str) -> None:
        """Sometimes change a file as the background program."""
        name = self.random.choice(FILES)
        # A rebase drops the changes that were made in a merge commit, which the model's notes could not follow.
        is_merging = (self.root / ".git/MERGE_HEAD").exists()
        if self.random.random() < 0.15 and name not in spared and not is_merging:
            self.write("background", self.root, name)
            self.seen["background writes"] += 1

    def write(self, author: str, checkout: Path, name: str) -> None:
        """Add a line or delete one. Few places take new lines, so that conflicts are common."""
        file = checkout / name
        lines = file.read_text().splitlines() if file.exists() else []
        place = self.random.randrange(0, LINES, 6)
        doomed = f"{name} line {place + 3}"
        if doomed in lines and doomed not in self.deleted_by and self.random.random() < 0.25:
            lines.remove(doomed)
            self.deleted_by[doomed] = author
            self.log.append(f"  {author} deletes {doomed}")
        else:
            line = f"{name} {author} {next(self.numbers)}"
            lines.insert(lines.index(f"{name} line {place}") if lines else 0, line)
            self.added_by[line] = author
            self.log.append(f"  {author} adds {line} at {place}")
        file.write_text("".join(f"{line}\n" for line in lines))

    def shell(self, command: str, directory: Path | None = None) -> None:
        """Run a command line. Git may refuse it, or stop at a conflict."""
        # Without fixed dates, the commit ids would differ between two runs of a seed.
        date = f"{1_700_000_000 + len(self.log)} +0000"
        settings = {"GIT_EDITOR": "true", "GIT_CONFIG_GLOBAL": os.devnull}
        environment = os.environ | GIT_USER | settings | {"GIT_AUTHOR_DATE": date, "GIT_COMMITTER_DATE": date}
        subprocess.run(
            ("sh", "-c", command), cwd=directory or self.root, env=environment, capture_output=True, check=False
        )

    def read_files(self) -> dict[str, str]:
        """Return the text of each file in the checkout."""
        names = (*FILES, *sorted(file.name for file in self.root.glob("new*")))
        return {name: (self.root / name).read_text() for name in names}

    def read_lines(self) -> set[str]:
        """Return all lines in the checkout. Each starts with its file's name."""
        return set("".join(self.read_files().values()).splitlines())

    # -- what must be true

    def undo(self, agent: str) -> None:
        """Undo an agent and check the result. Sometimes undo the undo."""
        files = self.read_files()
        before = self.read_lines()
        try:
            plan = self.snapshots.undo(agent)
        except NotFound:
            return
        self.log.append(f"undo {agent}: {[(step.action, step.path, step.detail) for step in plan.steps]}")
        after = self.read_lines()
        self.seen["undos"] += 1
        self.check_others_work_stays(agent, before, after)
        self.check_own_work_goes(agent, plan, before, after)
        if plan.undo_id and self.random.random() < 0.2:
            self.log.append("undo of that undo")
            self.snapshots.undo(plan.undo_id)
            assert self.read_files() == files, "the undo of an undo gives the former files"
        else:
            self.undone |= before ^ after

    def check_others_work_stays(self, agent: str, before: set[str], after: set[str]) -> None:
        """Only lines that the agent has added go, and only lines that it has deleted appear."""
        # Keeping both sides of a conflict can revive a line that an undo has removed. That is the resolver's doing.
        revived = self.undone & self.added_by.keys()
        lost = {line for line in before - after - revived if self.added_by.get(line) != agent}
        assert not lost, f"the lines of others stay: {lost}"
        appeared = {line for line in after - before if self.deleted_by.get(line) != agent}
        assert not appeared, f"nothing else appears: {appeared}"
        self.seen["lines of others kept"] += sum(self.added_by.get(line, agent) != agent for line in after)

    def check_own_work_goes(self, agent: str, plan: UndoPlan, before: set[str], after: set[str]) -> None:
        """Each change of the agent is reverted, unless the plan has a warning for its file."""
        added = {line for line in after if self.added_by.get(line) == agent}
        deleted = {line for line, author in self.deleted_by.items() if author == agent and line not in after}
        warned = {step.path for step in plan.steps if step.action in ("skip", "unsure")}
        left = (added | deleted) - self.undone
        unannounced = {line for line in left if line.split()[0] not in warned}
        assert not unannounced, f"the agent's changes are reverted: {unannounced}"
        self.seen["own lines reverted"] += len(before ^ after)
        self.seen["own lines kept with a warning"] += len(left)
