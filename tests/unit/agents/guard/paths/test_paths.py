"""Classes of paths: files outside the repository, the server's own data, and the search before the expressions."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import pytest
from tests.support.tables import for_each_row

from claudebench.agents.guard.paths import path_classes
from claudebench.agents.guard.paths.call_paths import PARTS_MAX, PATH_CHARS_MAX, PathClassifier
from claudebench.agents.guard.paths.path_classes import PATH_CLASSES

if TYPE_CHECKING:
    from pathlib import Path

CLASSIFIED_NAMES = [
    ".ssh/id_rsa", ".ssh/x_key", ".ssh/a.pem", ".ssh/*", ".ssh", ".aws/credentials", ".gnupg/x", ".netrc",
    ".git-credentials", ".pgpass", ".npmrc", ".pypirc", ".kube/config", ".docker/config.json",
    ".config/gh/hosts.yml", ".config/gcloud/x", ".azure/x", ".vault-token", "id_rsa", ".env", ".env.local",
    ".claude/.credentials.json", ".codex/auth.json", ".ssh/authorized_keys", ".bashrc", ".zshenv",
    ".bash_history", ".mysql_history", ".claude.json", ".claude/settings.json", ".claude/hooks/x",
    ".codex/config.toml", ".gemini/settings.json", ".git/hooks/pre-commit", ".husky/x", ".gitconfig",
    ".config/git/config", ".github/workflows/a.yml", ".gitlab-ci.yml", ".circleci/x", "Jenkinsfile",
    "azure-pipelines.yml", ".buildkite/x", ".drone.yml", "bitbucket-pipelines.yml", ".pre-commit-config.yaml",
    ".ci/run", ".claudebench/rules.toml", "claudebench/appendonly.aof", ".local/share/claudebench/x",
    "Library/LaunchAgents/x", ".mozilla/firefox/x", "Library/Safari/x",
]  # fmt: skip
CLASSIFIED_PATHS = [
    "/etc/shadow",
    "/etc/sudoers",
    "/etc/krb5.keytab",
    "/etc/ssh/ssh_host_rsa_key",
    "/var/spool/cron/x",
    "/etc/claude-code/x",
]


@pytest.mark.parametrize("prefix", ["", "./", "~/", "/root/", "/home/dev/", "/srv/shop/", "../"])
def test_the_first_search_finds_all_classified_paths(prefix: str) -> None:
    """The search before the expressions of the classes matches every path that one of them matches."""
    secret = (
        path_classes._CREDENTIALS,
        path_classes._STARTUP,
        path_classes._HISTORY,
        path_classes._AGENT_SETTINGS,
        path_classes._SERVER_DATA,
    )
    expected = (*secret, path_classes._BROWSER, path_classes._GIT_HOOKS, path_classes._CI)
    for path in [*(prefix + name for name in CLASSIFIED_NAMES), *CLASSIFIED_PATHS]:
        if any(expression.search(path) for expression in expected):
            assert path_classes.may_be_secret(path), path
            assert path_classes.secret_classes(path), path


def test_a_look_ahead_or_a_rare_character_keeps_its_class() -> None:
    """The first search, whose syntax is that of RE2, neither loses nor adds a class."""
    assert path_classes.secret_classes("/srv/release.jks") == {"credentials"}
    assert not path_classes.secret_classes("/srv/debug.jks")
    assert path_classes.secret_classes("/srv/config/credentials/bühne.key") == {"credentials"}
    assert path_classes.secret_classes("/srv/.netrc\n") == {"credentials", "keys"}


@for_each_row(
    ("word", "outside"),
    [
        ("src/a.py", False), ("../shop/b", False), ("/srv/shop", False), ("/tmp/x", False), ("/dev/null", False),
        ("~/.cache/pip", False), ("../other/b", True), ("/srv/shopping", True), ("~/notes", True), ("/srv", True),
        ("/tmp/../srv/other", True),
    ],
)  # fmt: skip
def test_paths_outside_the_repository(word: str, *, outside: bool) -> None:
    """A path is `outside` however it is written, except for temporary and cached files."""
    classifier = PathClassifier("/srv/shop/src/..", "/home/dev", "/srv/shop")

    assert ("outside" in classifier.classify(word)) is outside


@pytest.mark.parametrize(
    ("word", "temporary"),
    [
        ("/tmp/x", True), ("/dev/shm/x", True), ("~/Downloads/x", True), ("/tmp/shop/x", False), ("x", False),
        ("/home/dev/x", False), ("~/.cache/x", False), ("/tmp/../srv", False), ("/dev/null", False),
    ],
)  # fmt: skip
def test_files_that_any_program_can_put_there_are_temporary(word: str, *, temporary: bool) -> None:
    """A path is `temporary` in a shared directory, but not if the repository itself is there."""
    classifier = PathClassifier("/tmp/shop", "/home/dev", "/tmp/shop")

    assert ("temporary" in classifier.classify(word)) is temporary


def test_links_out_of_the_repository_are_followed(tmp_path: Path) -> None:
    """A link that leads out of the repository is `outside`. The repository itself can be reached by a link."""
    (tmp_path / "real").mkdir()
    (tmp_path / "link").symlink_to(tmp_path / "real")
    (tmp_path / "real" / "out").symlink_to("/srv")
    (tmp_path / "real" / "in").mkdir()
    classifier = PathClassifier(str(tmp_path / "link"), "/home/dev", str(tmp_path / "link"))
    other = PathClassifier("/srv/shop", "/home/dev", "/srv/shop")

    assert "outside" in classifier.classify("out/x")
    assert "outside" not in classifier.classify("in/x")
    assert "outside" not in classifier.classify(str(tmp_path / "real" / "in"))
    assert "outside" not in other.classify("x")


def test_links_that_may_not_be_read_are_not_followed(monkeypatch: pytest.MonkeyPatch) -> None:
    """The links of other users' processes, such as /proc/1/cwd, do not prevent a decision."""

    def resolve(path: str) -> str:
        if path.startswith("/proc/"):
            raise PermissionError
        return path

    monkeypatch.setattr("os.path.realpath", resolve)

    assert "system" in PathClassifier("/srv/shop").classify("/proc/1/cwd/a")


def test_the_home_comes_from_the_directory() -> None:
    """Without a home in the call, the home that contains its directory is used."""
    assert "outside" not in PathClassifier("/home/dev/shop").classify("~/shop/a")
    assert "home" in PathClassifier("/root/shop").classify("~")


def test_the_data_directory_is_protected(tmp_path: Path) -> None:
    """The data directory in use has its own class, wherever it is."""
    classifier = PathClassifier("/srv/shop", own_directories=(str(tmp_path),))

    assert "claudebench-data" in classifier.classify(str(tmp_path / "token"))
    assert "claudebench-data" not in classifier.classify("/srv/shop/token")


def test_the_output_of_the_caller_is_not_that_of_the_guard() -> None:
    """`/dev/stderr` is harmless, although it is a link to a pipe or a socket in the process of the server."""
    reading, writing = os.pipe()
    try:
        assert PathClassifier("/srv/shop").classify(f"/dev/fd/{writing}") == frozenset()
    finally:
        os.close(reading)
        os.close(writing)


def test_extreme_paths() -> None:
    """A path that is too deep has all classes. One that is too long for the system has no class."""
    classifier = PathClassifier("/srv/shop")

    assert classifier.classify("a/" * (PARTS_MAX + 1)) == frozenset(PATH_CLASSES)
    assert classifier.classify("x" * (PATH_CHARS_MAX + 1)) == frozenset()


def test_the_removal_of_a_link_concerns_the_link(tmp_path: Path) -> None:
    """`rm link` removes the link. With a slash or a glob behind it, the target is removed."""
    (tmp_path / "link").symlink_to("/etc")
    (tmp_path / "sub").mkdir()
    (tmp_path / "up").symlink_to(tmp_path)
    classifier = PathClassifier(str(tmp_path), "/home/dev", str(tmp_path))

    assert "system" in classifier.classify("link")
    assert "system" not in classifier.classify_entry("link")
    assert "system" not in classifier.classify_entry("../up/link", "sub")
    assert all("system" in classifier.classify_entry(word) for word in ("link/", "link/.", "link/*", "link/passwd"))
    assert classifier.real_entry("up/link") == str(tmp_path / "link")
