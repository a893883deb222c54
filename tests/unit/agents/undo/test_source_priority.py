"""Data never takes the space or the time that source files need."""

from __future__ import annotations

import math
import os
import shutil
import subprocess
from contextlib import contextmanager
from itertools import repeat
from typing import TYPE_CHECKING

import pytest
from tests.support.git import create_repository, git
from tests.support.undo import write_files
from tests.support.undo_requests import LocalSnapshots

from claudebench.agents.undo import process, scanner
from claudebench.agents.undo.model import GROWTH_SHARE, CallStart, LeftOutFolder, UndoLimits
from claudebench.agents.undo.priorities import backlog, bounds, ignores

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from claudebench.agents.undo.model import CheckoutProtection

LIMITS = UndoLimits(days=7, bytes=8 * 2**20)  # an ignored folder may have 0.4 MB
IMAGE_BYTES = 150_000


class SmallSnapshots(LocalSnapshots):
    """Snapshots with little space, whose background work runs only on request."""

    @contextmanager
    def command(self, checkout: Path, *, names: str = "", discards: str = "", kind: str = "all") -> Iterator[str]:
        """Let a block count as a shell command, and yield why its snapshot is incomplete."""
        start = CallStart(
            workspace="w",
            agent="ada",
            summary="",
            directories=(str(checkout),),
            files=(str(checkout / names),) if names else (),
            discarded=((str(checkout / discards), kind),) if discards else (),
        )
        yield self.run(self.requests.begin("ada", start, math.inf)).problem
        self.run(self.requests.end("ada"))

    def settle(self, checkout: Path) -> None:
        """Scan a checkout and finish all background work, with expiries as in the snapshot process."""
        self.requests.prepare("w", str(checkout))
        while self.requests.background:
            for _ in self.requests.background.pop(0):
                if self.journal.growth > GROWTH_SHARE:
                    self.expire()

    def expire(self) -> None:
        """Enforce the limits."""
        self.journal.growth = 0
        list(self.requests.expire())

    def is_saved(self, path: Path) -> bool:
        """Return whether a file's present content is in the snapshots."""
        return self.journal.read(self.journal.get(bytes(path)).version) == path.read_bytes()

    def protection(self, checkout: Path) -> CheckoutProtection:
        """Return a checkout's state."""
        return next(state for state in self.requests.list_protection() if state.checkout == str(checkout))

    def list_changed(self) -> set[str]:
        """Return the names of all working files with a recorded change."""
        paths = self.journal.run("SELECT path FROM changes WHERE NOT is_history")
        return {path.decode().rpartition("/")[2] for (path,) in paths}


@pytest.fixture(params=["watched", "scanned"])
def snapshots(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[SmallSnapshots]:
    """Snapshots with inotify, and without it as on macOS."""
    local = SmallSnapshots(tmp_path / "server", limits=LIMITS)
    if request.param == "scanned":
        local.requests._scanner.watcher._watches_max = 0
    yield local
    local.close()


@pytest.fixture
def lab(tmp_path: Path) -> Path:
    """A checkout that ignores `data/` and `.env`."""
    checkout = create_repository(tmp_path / "lab")
    write_files(checkout, {".gitignore": "data/\n.env\n", ".env": "KEY=1", "train.py": "fit", "data/labels": "cat"})
    return checkout


def write_images(folder: Path, count: int = 5) -> None:
    """Write files that cannot be compressed."""
    folder.mkdir(parents=True, exist_ok=True)
    for number in range(count):
        (folder / f"{number}.jpg").write_bytes(os.urandom(IMAGE_BYTES))


@pytest.mark.parametrize(("pattern", "shown"), [("data/", "data/"), ("data/*", "data/"), ("*.jpg", "data/*.jpg")])
def test_ignored_data_is_not_copied(snapshots: SmallSnapshots, lab: Path, pattern: str, shown: str) -> None:
    """Nothing of an ignored data set is copied, and its checkout counts as protected."""
    write_files(lab, {".gitignore": f"{pattern}\n.env\n", "data/.gitkeep": ""})
    git(lab, "add", "--force", "data/.gitkeep")
    write_images(lab / "data")

    snapshots.settle(lab)

    assert snapshots.journal.read_value("SELECT sum(length(data)) FROM contents") < IMAGE_BYTES
    assert snapshots.is_saved(lab / ".env")
    assert snapshots.protection(lab).state == "protected"
    assert [folder.path for folder in snapshots.protection(lab).left_out] == [shown]


def test_a_left_out_folder_is_not_read_again(
    snapshots: SmallSnapshots, lab: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A folder that has grown to too many files is neither watched nor measured by later scans."""
    monkeypatch.setattr(bounds, "ENTRIES_MAX", 10)
    snapshots.settle(lab)
    write_files(lab, {f"data/{number}": "" for number in range(10)})
    snapshots.settle(lab)
    snapshots.settle(lab)
    monkeypatch.setattr(bounds.FolderBounds, "measure", lambda *_: pytest.fail("measured again"))

    snapshots.settle(lab)

    assert snapshots.protection(lab).left_out == [LeftOutFolder("data/", "ignored by git, over 10 files", True)]
    assert bytes(lab / "data") not in snapshots.requests._scanner.watcher._directories.values()


def test_a_small_ignored_folder_is_saved_in_the_background(snapshots: SmallSnapshots, lab: Path) -> None:
    """The first command does not wait for the folder, and a later command's change to it can be undone."""
    with snapshots.command(lab):
        assert snapshots.is_saved(lab / "train.py")
        assert not snapshots.is_saved(lab / "data/labels")
    snapshots.settle(lab)
    write_files(lab, {"data/labels": "by the user"})
    with snapshots.command(lab):
        write_files(lab, {"data/labels": "by a script"})

    snapshots.undo("ada", "data")

    assert (lab / "data/labels").read_text() == "by the user"


@pytest.mark.parametrize("images", [0, 5])
def test_what_a_command_names_is_saved(snapshots: SmallSnapshots, lab: Path, images: int) -> None:
    """Named files and discarded directories can be undone in a folder that is not saved yet, or is left out."""
    write_images(lab / "data", images)
    write_files(lab, {"data/old/deep/notes": "an idea"})
    with snapshots.command(lab, discards="data/old") as problem:
        assert not problem
        shutil.rmtree(lab / "data/old")
    for name in ("data/labels", "data/new"):
        with snapshots.command(lab, names=name) as problem:
            assert not problem
            write_files(lab, {name: "dog"})

    snapshots.undo("ada")

    assert (lab / "data/labels").read_text() == "cat"
    assert (lab / "data/old/deep/notes").read_text() == "an idea"
    assert not (lab / "data/new").exists()


def test_only_commands_that_reach_left_out_data_are_unsaved(snapshots: SmallSnapshots, lab: Path) -> None:
    """`git reset --hard`, `git clean` and `rm *.log` have a complete snapshot, unlike `git clean -x` and `rm -r d*`."""
    write_images(lab / "data")
    problems = []
    for glob, kind in ((".", "tracked"), (".", "untracked"), ("*.log", "all"), (".", "ignored"), ("d*", "all")):
        with snapshots.command(lab, discards=glob, kind=kind) as problem:
            problems.append(problem)

    assert problems == ["", "", "", "data could not be saved", "data could not be saved"]


@pytest.mark.parametrize(
    ("script", "loss"),
    [
        ("rm data/raw/1.jpg", "data/raw/1.jpg, which was not saved"),
        (": > data/labels", "data/labels, which was not saved"),
        ("rm -r data/*", "and 5 more, which were not saved"),
        ("mv data/raw data/old; echo dog >> data/labels; rm data/run.log", ""),
    ],
)
def test_a_loss_inside_a_left_out_folder(snapshots: SmallSnapshots, lab: Path, script: str, loss: str) -> None:
    """A script that deletes or empties unsaved data is reported once. Moving and appending are no loss."""
    write_images(lab / "data/raw")
    write_files(lab, {"data/run.log": "started"})
    snapshots.settle(lab)
    reports = []
    for command in (script, "true"):
        snapshots.begin(lab, command="make")
        subprocess.run(("sh", "-c", command), cwd=lab, check=True)
        ended = snapshots.run(snapshots.requests.end("ada"))
        if ended and ended.loss:
            reports.append(ended.loss.what[-len(loss) :])

    assert reports == ([loss] if loss else [])


@pytest.mark.parametrize("command", ["mv data/new moved", "mv data/new/*.jpg photos"])
def test_files_moved_out_of_a_left_out_folder_stay(snapshots: SmallSnapshots, lab: Path, command: str) -> None:
    """An undo does not take them for the agent's new files."""
    write_images(lab / "data")
    snapshots.settle(lab)
    write_files(lab, {"data/new/0.jpg": "the only copy", "photos/0.jpg": "replaced"})
    with snapshots.calling(lab, command=command):
        subprocess.run(("sh", "-c", command), cwd=lab, check=True)

    snapshots.undo("ada")

    assert b"the only copy" in [file.read_bytes() for file in lab.glob("*/0.jpg")]


@pytest.mark.parametrize("source", ["data/*", "~/Downloads/labels", "old/labels"])
def test_a_file_that_cannot_be_moved_back_stays(snapshots: SmallSnapshots, lab: Path, source: str) -> None:
    """Its former place is not listed yet, is outside the checkout, or has a new file."""
    write_files(lab, {"labels": "a\nb\n", "old/labels": "a\nb\ncat"})
    with snapshots.calling(lab, command=f"mv {source} labels"):
        write_files(lab, {"labels": "a\nb\ncat"})
        for file in lab.glob(source):
            file.unlink()
    write_files(lab, {"old/labels": "new"})

    snapshots.undo("ada")

    assert "cat" in (lab / "labels").read_text()


def test_a_save_between_two_unsaved_versions_stays(snapshots: SmallSnapshots, lab: Path) -> None:
    """The user's edit while the snapshots were full is not reverted with the agent's edits around it."""
    with snapshots.command(lab, names="train.py"):
        snapshots.journal.limits = UndoLimits(days=7, bytes=1)
        write_files(lab, {"train.py": "agent"})
    write_files(lab, {"train.py": "agent, user"})
    with snapshots.command(lab, names="train.py"):
        snapshots.journal.limits = LIMITS
        write_files(lab, {"train.py": "agent, user, agent"})

    snapshots.undo("ada")

    assert "user" in (lab / "train.py").read_text()


def test_a_folder_outgrows_its_limit(snapshots: SmallSnapshots, lab: Path) -> None:
    """The command that fills a saved folder can be undone where it overwrote a file, and changes no other."""
    write_files(lab, {"data/untouched": "x"})
    snapshots.settle(lab)
    with snapshots.command(lab):
        write_images(lab / "data/images")
        write_files(lab, {"data/labels": "dog"})

    snapshots.undo("ada", "data")

    assert (lab / "data/labels").read_text() == "cat"
    assert not snapshots.list_changed() & {"untouched", "0.jpg"}
    assert snapshots.protection(lab).left_out


@pytest.mark.parametrize("way", ["shrinks", "is no longer ignored"])
def test_a_folder_comes_back(snapshots: SmallSnapshots, lab: Path, way: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """A folder that need not be left out any more is saved, and its files do not count as created."""
    write_images(lab / "data/images")
    snapshots.settle(lab)
    assert not snapshots.is_saved(lab / "data/labels")
    with snapshots.command(lab):
        if way == "shrinks":
            shutil.rmtree(lab / "data/images")
            monkeypatch.setattr(scanner, "REVIEW_EVERY_S", 0)
        else:
            write_files(lab, {".gitignore": ""})

    snapshots.settle(lab)

    assert snapshots.is_saved(lab / "data/labels")
    deleted = {f"{number}.jpg" for number in range(5) if way == "shrinks"}
    assert snapshots.list_changed() - {".gitignore"} == deleted


def test_sources_inside_ignored_folders_stay_saved(snapshots: SmallSnapshots, lab: Path) -> None:
    """A tracked file beside a data set is saved, and so is an agent's checkout inside the data set."""
    git(lab, "add", "--force", "data/labels")
    write_images(lab / "data/images")
    inner = create_repository(lab / "data/images/tool")
    write_files(inner, {"tool.py": "run"})

    snapshots.settle(inner)
    snapshots.settle(lab)

    assert snapshots.is_saved(lab / "data/labels")
    assert snapshots.is_saved(inner / "tool.py")
    assert [folder.path for folder in snapshots.protection(lab).left_out] == ["data/images/"]


def test_bulk_is_copied_after_the_command(
    snapshots: SmallSnapshots, lab: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A scan defers a data set that is not ignored, but not the script in it, and an undo still removes it all."""
    monkeypatch.setattr(backlog, "GROUP_BYTES", IMAGE_BYTES)
    with snapshots.command(lab):
        write_images(lab / "photos")
        write_files(lab, {"photos/crop.py": "crop"})
    assert sum(map(snapshots.is_saved, lab.glob("photos/*.jpg"))) == 1
    assert snapshots.is_saved(lab / "photos/crop.py")

    snapshots.undo("ada", "photos")

    assert not (lab / "photos").exists()


def test_moved_bulk_is_read_at_once(snapshots: SmallSnapshots, lab: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Moved files have their content when the command is checked for losses, however many there are."""
    monkeypatch.setattr(backlog, "GROUP_BYTES", IMAGE_BYTES)
    write_images(lab / "photos")
    snapshots.settle(lab)

    with snapshots.command(lab):
        (lab / "photos").rename(lab / "images")

    assert all(map(snapshots.is_saved, lab.glob("images/*")))


def test_the_biggest_checkout_gives_way(snapshots: SmallSnapshots, lab: Path, tmp_path: Path) -> None:
    """A data set that is not ignored makes room for another checkout, and is reported until it is ignored."""
    shop = create_repository(tmp_path / "shop")
    write_images(shop / "assets", 10)
    write_images(lab / "photos", 60)
    for checkout in (lab, shop):
        snapshots.settle(checkout)
        snapshots.expire()

    assert all(map(snapshots.is_saved, [*shop.glob("assets/*"), lab / "train.py", lab / ".env"]))
    assert [snapshots.protection(checkout).state for checkout in (lab, shop)] == ["full", "protected"]
    snapshots.settle(lab)
    assert snapshots.journal.growth == 0  # what gave way is not copied again

    write_files(lab, {".gitignore": "photos/\n"})
    snapshots.settle(lab)
    assert snapshots.protection(lab).state == "protected"


def test_a_full_store_drops_ignored_data_first(lab: Path, tmp_path: Path) -> None:
    """The first expiry frees a store that an earlier process has filled, without a scan of the checkout."""
    write_images(lab / "data", 24)
    write_images(lab / "photos", 25)
    earlier = SmallSnapshots(tmp_path / "server")
    earlier.settle(lab)
    earlier.journal.commit()
    earlier.close()
    snapshots = SmallSnapshots(tmp_path / "server", limits=LIMITS)

    snapshots.expire()

    assert snapshots.journal.has_room(0.6)
    assert all(map(snapshots.is_saved, lab.glob("photos/*")))
    snapshots.close()


def test_a_slow_checkout_is_reported(snapshots: SmallSnapshots, lab: Path) -> None:
    """Late commands count only after the first scan, and one command in time clears the state."""
    start = CallStart(workspace="w", agent="bob", summary="", directories=(str(lab),))
    states = []
    for until_s in (0, 0, 0, math.inf, 0, 0, 0, math.inf):
        snapshots.run(snapshots.requests.begin("bob", start, until_s))
        states.append(snapshots.protection(lab).state)

    assert states == [*["scanning"] * 3, *["protected"] * 3, "slow", "protected"]


def test_checkouts_get_equal_turns(snapshots: SmallSnapshots, monkeypatch: pytest.MonkeyPatch) -> None:
    """A checkout with nine scans gets as many turns as a checkout with one."""
    monkeypatch.setattr(process, "TURN_S", -1)
    turns = []

    def scan(root: bytes) -> Iterator[None]:
        while True:
            snapshots.requests._scanner.served_root = root
            turns.append(root)
            yield

    snapshots.requests.background += map(scan, [*repeat(b"lab", 9), b"shop"])
    job_roots: dict[Iterator[None], bytes] = {}
    for _ in range(30):
        process._run_turn(snapshots.requests, job_roots)

    assert turns[10:].count(b"shop") == 10


@pytest.mark.parametrize(("index_version", "object_format"), [(3, "sha1"), (4, "sha1"), (3, "sha256")])
def test_the_same_files_are_ignored_as_by_git(tmp_path: Path, index_version: int, object_format: str) -> None:
    """Nested rules, negations, private excludes and tracked files are read as git reads them."""
    git(tmp_path, "init", "--quiet", f"--object-format={object_format}")
    git(tmp_path, "config", "core.excludesFile", str(tmp_path / "mine"))
    folders = ("", "out/", "src/", "src/out/", "src/a/b/", "doc/", "é/", f"{'l' * 200}/")
    names = [folder + name for folder in folders for name in ("a.log", "keep.log", "top", "x.py", "y.c", "z.h")]
    rules = {".gitignore": "*.log\n!keep.log\nout/\n/top\nsrc/**/b\né\n[\nx.py/\n", "doc/.gitignore": "!*.log\n*.py\n"}
    write_files(tmp_path, dict.fromkeys(names, "") | rules | {".git/info/exclude": "*.c\n", "mine": "src/*.h\n"})
    git(tmp_path, "add", "--force", "out/x.py", "src/a.log", f"{'l' * 200}/y.c")
    git(tmp_path, "add", "--force", "--intent-to-add", "a.log")
    git(tmp_path, "update-index", f"--index-version={index_version}")
    by_git = git(tmp_path, "ls-files", "-z", "--others", "--ignored", "--exclude-standard").strip("\0").split("\0")

    found = ignores.GitIgnores({bytes(tmp_path)})

    assert {name for name in names if found.group_of(bytes(tmp_path / name)).is_ignored} == set(by_git)


def test_hostile_ignore_files_do_not_stall_a_scan(snapshots: SmallSnapshots, lab: Path) -> None:
    """A pattern that backtracks for ever, a pipe and a forged index leave the source files saved."""
    source = f"src/{'a' * 200}"
    write_files(lab, {".gitignore": f"{'*a' * 40}b\ndata/\n", source: "text"})
    os.mkfifo(lab / "src/.gitignore")
    (lab / ".git/index").write_bytes(b"DIRC\0\0\0\4" + b"\xff" * 1000)

    snapshots.settle(lab)

    assert snapshots.is_saved(lab / source)
