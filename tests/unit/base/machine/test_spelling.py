"""Disks that ignore case, as on macOS. The tests make the calls of Python behave so below one folder."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any

import pytest

from claudebench.agents.guard.engine import Guard
from claudebench.agents.guard.model import ToolCall
from claudebench.agents.guard.paths.call_paths import PathClassifier
from claudebench.agents.guard.rules.rule_layers import builtin_rules
from claudebench.agents.repository.checkouts import CheckoutFinder
from claudebench.base.machine.spelling import fold, ignores_case
from claudebench.base.machine.workspace import find_workspace

if TYPE_CHECKING:
    from pathlib import Path

COMPOSED = "caf\u00e9.md"
DECOMPOSED = "cafe\u0301.md"


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A repository on a disk that distinguishes case, if that of the machine does."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    for file in (".git/HEAD", "README.md", "Src/App.py", COMPOSED):
        (path := tmp_path / "Shop" / file).parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    return tmp_path / "Shop"


@pytest.fixture
def caseless(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The disk of the repository ignores case and the form of accents."""
    stored = {fold(str(each)): str(each) for each in (shop, *shop.rglob("*"))}
    for name in ("stat", "lstat", "scandir"):
        real = getattr(os, name)

        def call(path: Any, *, real: Any = real, **options: Any) -> Any:
            return real(stored.get(fold(str(path)), path), **options)

        monkeypatch.setattr(os, name, call)


@pytest.mark.usefixtures("caseless")
async def test_all_spellings_of_a_file_have_one_location(shop: Path) -> None:
    """Leases meet under the name on the disk, or under the first spelling of a file that is not there yet."""
    finder = CheckoutFinder("host")
    other = shop.with_name("SHOP")
    names = ["README.md", "Src/App.py", COMPOSED, "New/Page.md"]
    spelled = ["readme.MD", "src/app.py", DECOMPOSED, "New/Page.md", "new/page.md"]

    found = await finder.locate_files([f"{other}/{name}" for name in spelled[:-1]], "")
    found += await finder.locate_files([f"{shop}/{spelled[-1]}"], "")

    assert [each.path for each in found] == [*names, "New/Page.md"]
    assert {each.checkout for each in found} == {f"host:{shop}"}
    assert find_workspace(other) == find_workspace(shop) != ""


@pytest.mark.usefixtures("caseless")
def test_the_guard_knows_protected_paths_in_any_case(shop: Path) -> None:
    """A path has the classes of its usual spelling, also if the file does not exist."""
    paths = PathClassifier(str(shop), "/Users/ada")
    of_project = (".env", ".git/hooks/pre-push", ".claude/settings.local.json", "Jenkinsfile", "../Shop")
    of_user = ("/Users/ada", "~/.ssh/id_rsa", "~/Library/LaunchAgents/a.plist", "~/.local/share/claudebench/token")
    for usual in (*of_project, *of_user):
        for other in (usual.upper(), usual.lower()):
            assert paths.classify(other) == paths.classify(usual) != frozenset(), other
            assert paths.classify_name(other) == paths.classify_name(usual), other
    assert not paths.classify(f"{shop.with_name('shop')}/README.md")


@pytest.mark.usefixtures("caseless")
def test_the_guard_knows_programs_in_any_case(shop: Path) -> None:
    """`RM` is checked like `rm`, which the shell finds under that name."""
    guard = Guard(builtin_rules())
    lines = ("RM -rf ~", "Env Git push --force origin main", "rm -rf .GIT", "Rscript Plot.R")

    allowed = [guard.decide(ToolCall("Bash", {"command": line}, cwd=str(shop))).allow for line in lines]

    assert allowed == [False, False, False, True]


async def test_other_disks_keep_spellings_apart(shop: Path) -> None:
    """Where case matters, `readme.md` is another file than `README.md`, and `.ENV` holds no credentials."""
    if ignores_case(str(shop)):
        pytest.skip("the disk of this machine ignores case")

    (found,) = await CheckoutFinder("host").locate_files([f"{shop}/readme.md"], "")

    assert found.path == "readme.md"
    assert not PathClassifier(str(shop)).classify(".ENV")
