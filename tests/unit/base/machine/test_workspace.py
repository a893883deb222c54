"""The workspace of a directory, with repositories that git has made."""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import sys
from hashlib import sha256
from itertools import count
from typing import TYPE_CHECKING

import pytest

from claudebench.base.machine.repository import find_root
from claudebench.base.machine.workspace import (
    WorkspaceChoice,
    change_names,
    find_workspace,
    find_workspace_and_notes,
    is_workspace,
    join_workspace,
)
from claudebench.base.settings import user_file
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

SHOP = "git@github.com:acme/shop.git"


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A user without any recorded workspace."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))


def git(folder: Path, *args: str) -> None:
    """Run git without the configuration of this machine."""
    identity = ("-c", "user.name=a", "-c", "user.email=a@example.com", "-c", "protocol.file.allow=always")
    environment = os.environ | {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}
    subprocess.run(["git", *identity, *args], cwd=folder, check=True, capture_output=True, env=environment)


def create_repository(folder: Path, origin: str = "") -> Path:
    """Create a repository with one commit."""
    folder.mkdir(parents=True)
    git(folder, "init", "--quiet")
    git(folder, "commit", "--quiet", "--allow-empty", "-m", "start")
    if origin:
        git(folder, "remote", "add", "origin", origin)
    return folder


@pytest.mark.parametrize(
    "origin",
    [
        "https://github.com/acme/shop",
        "https://user:secret@GitHub.com:443/acme/shop.git/",
        "ssh://git@github.com:22/acme/shop.git",
        "github.com:/acme/shop.git",
        "git://github.com//acme/shop",
        "ssh://git@ssh.github.com:443/acme/shop.git",
    ],
)
def test_all_forms_of_an_origin_are_one_workspace(tmp_path: Path, origin: str) -> None:
    """Clones of colleagues share a workspace, however they reach the origin and wherever they lie."""
    mine = create_repository(tmp_path / "shop", SHOP)
    theirs = create_repository(tmp_path / "other" / "shop-2", origin)

    assert find_workspace(mine) == find_workspace(theirs) == "shop-c56680"


def find_with_origin(repository: Path, origin: str) -> WorkspaceChoice:
    """Replace the origin, and return the workspace."""
    git(repository, "config", "remote.origin.url", origin)
    return find_workspace_and_notes(repository)


def test_other_addresses_of_a_repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Aliases of SSH, and hosts with other paths for SSH, have the workspace of HTTPS. A changed origin gets a note."""
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh/config").write_text(
        "Host work github.com-ada\n  HostName=ssh.github.com # port 443\nHost git.example.com\n  HostName 10.0.0.5\n"
    )
    shop = create_repository(tmp_path / "shop")
    former = find_workspace(shop)
    for first, *others in (
        (SHOP, "git@work:acme/shop.git", "git@github.com-ada:acme/shop.git"),
        ("https://git.example.com/scm/web/shop.git", "ssh://git@git.example.com:7999/web/shop.git"),
        (
            "https://acme@dev.azure.com/acme/web/_git/shop",
            "git@ssh.dev.azure.com:v3/acme/web/shop",
            "https://acme.visualstudio.com/DefaultCollection/web/_git/shop",
        ),
    ):
        name, (note,) = find_with_origin(shop, first)
        assert note.endswith(f"claudebench init --workspace {former}")
        assert [find_with_origin(shop, each) for each in others] == [(name, ())] * len(others)
        former = name


def test_a_new_alias_keeps_the_name_in_use(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A repository that got its workspace before its address counted as another one keeps its tasks."""
    monkeypatch.setenv("HOME", str(tmp_path))
    shop = create_repository(tmp_path / "shop", "git@work:acme/shop.git")
    name = find_workspace(shop)
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh/config").write_text("Host work\n  HostName github.com\n")

    assert find_workspace_and_notes(shop) == (name, ())


def test_repositories_with_equal_names_are_apart(tmp_path: Path) -> None:
    """Two repositories that only share their name have different workspaces."""
    names = {
        find_workspace(create_repository(tmp_path / f"{number}" / "shop", origin))
        for number, origin in enumerate((SHOP, "git@github.com:other/shop.git", "git@gitlab.com:acme/shop.git", ""))
    }

    assert len(names) == 4
    assert all(name.startswith("shop-") for name in names)


def test_worktrees_and_local_clones_share_the_workspace(tmp_path: Path) -> None:
    """A repository without an origin has one workspace in its folders, worktrees and clones on this machine."""
    shop = create_repository(tmp_path / "shop")
    (shop / "src" / "deep").mkdir(parents=True)
    git(shop, "worktree", "add", "--quiet", "../fix")
    git(tmp_path, "clone", "--quiet", str(shop), "copy")
    git(tmp_path, "clone", "--quiet", f"file://{shop}/.git", "copy-2")

    folders = (shop, shop / "src" / "deep", tmp_path / "fix", tmp_path / "copy", tmp_path / "copy-2")
    assert len({find_workspace(each) for each in folders}) == 1


def test_each_worktree_has_its_own_root(tmp_path: Path) -> None:
    """The files of a team belong into the top directory of the worktree. Outside a repository there is none."""
    shop = create_repository(tmp_path / "shop")
    git(shop, "worktree", "add", "--quiet", "../fix")
    (tmp_path / "fix" / "src").mkdir()

    assert find_root(tmp_path / "fix" / "src") == tmp_path / "fix"
    with pytest.raises(SettingsError, match="is not in a Git repository"):
        find_root(tmp_path)


def test_a_submodule_is_a_repository_of_its_own(tmp_path: Path) -> None:
    """A submodule has the workspace of its own origin, not that of the repository around it."""
    library = create_repository(tmp_path / "library")
    shop = create_repository(tmp_path / "shop", SHOP)
    git(shop, "submodule", "--quiet", "add", str(library), "vendor/library")

    assert find_workspace(shop / "vendor" / "library") == find_workspace(library)
    assert find_workspace(shop / "vendor") == find_workspace(shop)


def test_a_directory_outside_a_repository_has_no_workspace(tmp_path: Path) -> None:
    """Outside a repository the name is empty, also for a path that cannot exist."""
    (tmp_path / "empty" / ".git").mkdir(parents=True)
    folders = (tmp_path, tmp_path / "empty", tmp_path / "no", "/a\0b", "/" + "x" * 9999, "/.." * 9999, "", "src")

    assert [find_workspace(each) for each in folders] == [""] * len(folders)


def test_a_project_file_names_the_workspace(tmp_path: Path) -> None:
    """A confirmed name in claudebench.toml is used below it, and one outside the repository is not read."""
    (tmp_path / "claudebench.toml").write_text('workspace = "all"')
    shop = create_repository(tmp_path / "shop", SHOP)
    (shop / "site").mkdir()
    (shop / "site" / "claudebench.toml").write_text('workspace = "site"')

    assert find_workspace(shop / "site") == find_workspace(shop)
    join_workspace(shop / "site", "site")
    assert find_workspace(shop / "site") == "site"
    assert find_workspace(shop).startswith("shop-")


def test_a_repository_cannot_take_the_name_of_another(tmp_path: Path) -> None:
    """A name that another origin uses needs the user: until then the repository has a workspace of its own."""
    shop = create_repository(tmp_path / "shop", SHOP)
    evil = create_repository(tmp_path / "evil", "https://evil.example/x")
    for folder in (shop, evil):
        (folder / "claudebench.toml").write_text('workspace = "shop"')

    with change_names() as names:  # as earlier versions saved it, without a confirmation
        names.owners["shop"] = sha256(b"github.com/acme/shop").hexdigest()[:32]
    assert find_workspace_and_notes(shop) == ("shop", ())
    name, (note,) = find_workspace_and_notes(evil)
    assert name.startswith("x-")
    assert "claudebench init --workspace shop" in note

    join_workspace(evil, "shop")
    assert find_workspace_and_notes(evil) == find_workspace_and_notes(shop) == ("shop", ())


@pytest.mark.parametrize("name", ["shop-c56680", "default", "member-alice", "setup-check"])
def test_a_repository_cannot_name_a_workspace_that_it_can_guess(tmp_path: Path, name: str) -> None:
    """A name made of another origin, or that of the server, needs the user even before its first use here."""
    evil = create_repository(tmp_path / "evil")
    (evil / "claudebench.toml").write_text(f'workspace = "{name}"')

    assert find_workspace(evil).startswith("evil-")


def test_a_repository_cannot_take_the_short_name_of_another(tmp_path: Path) -> None:
    """`--workspace shop` would otherwise lead to the repository that has named itself so."""
    find_workspace(create_repository(tmp_path / "shop", SHOP))
    evil = create_repository(tmp_path / "evil")
    (evil / "claudebench.toml").write_text('workspace = "shop"')

    assert find_workspace(evil).startswith("evil-")


@pytest.mark.parametrize(
    "start", ["https://evil/../", "https://evil#@", "https://evil?@", "ssh://evil%2f@", "ssh://[evil]@"]
)
def test_an_origin_cannot_pass_for_that_of_another_host(tmp_path: Path, start: str) -> None:
    """A clone from a hostile host does not get the workspace of the address in the rest of its URL."""
    evil = create_repository(tmp_path / "evil", f"{start}github.com/acme/shop")

    assert find_workspace(evil) != find_workspace(create_repository(tmp_path / "shop", SHOP))


def test_equal_hashes_are_apart(tmp_path: Path) -> None:
    """A repository whose origin was chosen to get the same six characters has a workspace of its own."""
    shop = create_repository(tmp_path / "shop", SHOP)
    evil = create_repository(tmp_path / "evil", "https://evil.example/1798426/shop")

    assert find_workspace(shop) == "shop-c56680"
    assert find_workspace(evil).startswith("shop-c56680")
    assert find_workspace(evil) != find_workspace(shop)


HOSTILE: list[Callable[[Path], object]] = [
    lambda path: path.write_text("gitdir: /proc/self"),
    lambda path: path.write_text("gitdir: \0"),
    lambda path: path.write_bytes(b"\xff" * 100_000),
    lambda path: path.write_text("gitdir: /" + "a/" * 40_000),
    lambda path: path.symlink_to(path),
    lambda path: path.symlink_to("/dev/zero"),
    os.mkfifo,
]
CONFIGS: list[Callable[[Path], object]] = [
    lambda path: path.write_text('[include]\npath = /dev/zero\n[includeIf "gitdir:/"]\npath = evil\n'),
    lambda path: path.write_text('[remote "origin"]\n' + "\n" * 10_000_000),
    lambda path: path.write_text('[remote "origin"]\nurl' + " " * 60_000 + "x"),
    lambda path: path.write_text('[remote "origin"]\nurl = /' + "a/" * 30_000),
    lambda path: path.write_bytes(b'[remote "origin"]\nurl = \xff\0\x1b[31m'),
    *HOSTILE,
]


@pytest.mark.parametrize("write", HOSTILE)
def test_a_hostile_git_file_is_no_repository(tmp_path: Path, write: Callable[[Path], object]) -> None:
    """A `.git` that is damaged, endless or points elsewhere is skipped like git does."""
    write(tmp_path / ".git")

    assert find_workspace(tmp_path) == ""


@pytest.mark.parametrize("write", CONFIGS)
def test_a_hostile_configuration_costs_little(tmp_path: Path, write: Callable[[Path], object]) -> None:
    """No content of `.git/config` makes the search fail, or call more than 250,000 functions."""
    create_repository(tmp_path / "shop")
    (config := tmp_path / "shop" / ".git" / "config").unlink()
    write(config)
    calls = count()
    former = sys.getprofile()
    sys.setprofile(lambda _frame, event, _argument: event.endswith("call") and next(calls))
    try:
        name = find_workspace(tmp_path / "shop")
    finally:
        sys.setprofile(former)

    assert is_workspace(name)
    assert next(calls) < 250_000  # it reads 65,536 lines at most, with three calls for each


def test_a_new_origin_is_reported_once(tmp_path: Path) -> None:
    """After `git remote add origin`, a note shows how to keep the tasks. A name in claudebench.toml stays valid."""
    shop = create_repository(tmp_path / "shop")
    site = create_repository(tmp_path / "site")
    (site / "claudebench.toml").write_text('workspace = "site"')
    former = find_workspace(shop)
    join_workspace(site, "site")
    for folder in (shop, site):
        git(folder, "remote", "add", "origin", f"https://example.com/{folder.name}")

    name, (note,) = find_workspace_and_notes(shop)
    assert name == find_workspace(shop) != former
    assert f"claudebench init --workspace {former}" in note
    assert find_workspace_and_notes(shop) == (name, ())
    assert find_workspace_and_notes(site) == ("site", ())

    join_workspace(shop, former)
    assert find_workspace_and_notes(shop) == (former, ())


def test_the_user_joins_repositories(tmp_path: Path) -> None:
    """Several repositories share a workspace after the user has joined them, in every worktree and clone."""
    shop = create_repository(tmp_path / "shop", SHOP)
    site = create_repository(tmp_path / "site")
    clone = create_repository(tmp_path / "clone", "https://github.com/acme/shop")
    join_workspace(shop, "all")
    join_workspace(site, "all")

    assert [find_workspace(each) for each in (shop, site, clone)] == ["all"] * 3
    with pytest.raises(SettingsError, match="no Git repository"):
        join_workspace(tmp_path, "all")
    with pytest.raises(SettingsError, match="not valid"):
        join_workspace(shop, "../all")


@pytest.mark.parametrize("config", ["{home}/config", "relative", ""])
def test_the_names_lie_beside_the_settings(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, config: str) -> None:
    """The recorded names are in the directory of the user's settings, which the guard protects."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_CONFIG_HOME", config.format(home=tmp_path))
    find_workspace(create_repository(tmp_path / "shop"))

    assert user_file().with_name("workspaces.json").is_file()


def test_a_lock_that_is_never_released_stops_nothing(tmp_path: Path) -> None:
    """Another program can hold the lock of the names for ever: the workspace is found without it."""
    repository = create_repository(tmp_path / "shop", SHOP)
    lock = user_file().with_name("workspaces.lock")
    lock.parent.mkdir(parents=True, exist_ok=True)
    with lock.open("w") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        found = find_workspace(repository)
        with pytest.raises(SettingsError, match="cannot be written"):
            join_workspace(repository, "other")

    assert found == find_workspace(repository) != ""


def test_a_repository_provides_no_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """For a user without a home directory, names are not recorded, and never read from the working directory."""
    monkeypatch.setattr(os.path, "expanduser", lambda path: path)
    monkeypatch.delenv("XDG_CONFIG_HOME")
    monkeypatch.chdir(create_repository(tmp_path / "shop", SHOP))

    assert find_workspace(tmp_path / "shop") == "shop-c56680"
    assert [each.name for each in (tmp_path / "shop").iterdir()] == [".git"]


@pytest.mark.parametrize(
    "url",
    [
        "https://example.com/evil/x?/../../acme/bank",
        "https://example.com\\@evil.example/acme/bank",
        "ssh://example.com/@[evil.example]/../acme/bank",
        "example.com#@evil.example:acme/bank",
    ],
)
def test_an_ambiguous_url_names_no_other_origin(tmp_path: Path, url: str) -> None:
    """Git fetches these from the attacker, so they do not get the workspace of the address that they resemble."""
    bank = create_repository(tmp_path / "bank", "https://example.com/acme/bank")
    evil = create_repository(tmp_path / "evil", url)

    assert find_workspace(evil) != find_workspace(bank)


@pytest.mark.parametrize("joined", ["", "team"])
def test_a_moved_folder_keeps_its_workspace(tmp_path: Path, joined: str) -> None:
    """The workspace follows each move, also for hooks, and a new repository at the former path gets another one."""
    shop = create_repository(tmp_path / "shop")
    if joined:
        join_workspace(shop, joined)
    name = find_workspace_and_notes(shop).name

    store = shop.rename(tmp_path / "store")
    assert find_workspace(store) == name
    assert find_workspace_and_notes(create_repository(shop)).name != name
    assert find_workspace_and_notes(store.rename(tmp_path / "market")) == WorkspaceChoice(name)


def test_folders_that_swap_their_names_keep_their_workspaces(tmp_path: Path) -> None:
    """Neither of two repositories gets the other's tasks."""
    first = create_repository(tmp_path / "first")
    second = create_repository(tmp_path / "second")
    names = [find_workspace_and_notes(folder).name for folder in (first, second)]

    first.rename(tmp_path / "aside")
    second.rename(first)
    (tmp_path / "aside").rename(second)
    assert [find_workspace_and_notes(folder).name for folder in (first, second)] == names[::-1]


def test_a_workspace_that_is_in_use_is_only_offered(tmp_path: Path) -> None:
    """A copy, and a moved folder whose former path has been used since, get their own workspace and a note."""
    shop = create_repository(tmp_path / "shop")
    name = find_workspace_and_notes(shop).name
    copy = shutil.copytree(shop, tmp_path / "copy")
    copied = find_workspace_and_notes(copy)

    store = shop.rename(tmp_path / "store")
    assert find_workspace_and_notes(create_repository(shop)).name == name
    for choice in (copied, find_workspace_and_notes(store)):
        assert choice.name != name
        assert f"claudebench init --workspace {name}" in choice.notes[0]
    shutil.rmtree(shop)
    assert find_workspace(copy) == copied.name
