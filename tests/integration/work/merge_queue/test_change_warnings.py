"""The description of a change is bounded, and points out what weakens the check."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.integration.repositories import commit_files, git, scratch_repository
from tests.integration.work.merge_queue.landing_shop import LINES

from claudebench.base.machine.project import Project
from claudebench.base.secrets.redaction import mask_text
from claudebench.client.records.change import CodeChange, FileChange
from claudebench.work.git.command import Git
from claudebench.work.git.diffs import READ_BYTES_MAX, read_diff
from claudebench.work.merge_queue.changes import describe_change
from claudebench.work.merge_queue.repository import OPTIONS
from claudebench.work.merge_queue.risks.rules import Risk
from claudebench.work.merge_queue.risks.search import find_risks
from claudebench.work.model import DIFF_BYTES_MAX, FILES_BYTES_MAX

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    Edits = Mapping[str, tuple[str | None, str | None]]

PROJECT = Project(target="main")
ONE = "def test_one():\n    assert one\n"
TWO = "def test_two():\n    assert two\n"


@pytest.fixture
def repository(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", os.devnull)
    return scratch_repository(tmp_path / "shop")


def commit_edits(repository: Path, files: Edits) -> None:
    commit_files(repository, {"base": "base"} | {name: old for name, (old, _) in files.items() if old is not None})
    commit_files(repository, {name: new for name, (_, new) in files.items()})


async def describe(repository: Path, files: Edits, project: Project = PROJECT) -> CodeChange:
    commit_edits(repository, files)
    return await describe_change(Git(repository, OPTIONS), project, [("HEAD^", "HEAD")])


async def read_risks(repository: Path, project: Project = PROJECT) -> dict[Risk, set[str]]:
    """Return the last commit's risky files by kind."""
    runner = Git(repository, OPTIONS)
    risks: dict[Risk, set[str]] = {}
    for found in await find_risks(runner, project, [await read_diff(runner, "HEAD^", "HEAD", READ_BYTES_MAX)]):
        risks.setdefault(found.risk, set()).add(found.path)
    return risks


async def test_files_that_run_later(repository: Path) -> None:
    """Hooks, settings and install scripts are pointed out, in any folder and any letter case."""
    git(repository, "config", "core.hooksPath", str(repository / "our hooks"))
    expected = {
        Risk.GIT_HOOK: {".husky/pre-commit", "lefthook.yml", "our hooks/pre-push"},
        Risk.GIT_SETTING: {"a/.gitattributes"},
        Risk.AGENT_SETTING: {".Claude/settings.json", ".mcp.json", "a/opencode.json", ".github/copilot/settings.json"},
        Risk.INSTRUCTIONS: {"a/AGENTS.md"},
        Risk.AUTO_RUN: {'odd\n"name/.envrc', ".v\u017fcode/tasks.json", "mise.toml"},
        Risk.INSTALL: {"setup.py", "build.rs", ".cargo/config.toml", "gradlew"},
        Risk.SHADOW: {"pytest.py", "argparse.py", "src/sitecustomize.py", "a.pth"},
        Risk.CHECK_SETTING: {"claudebench.toml", ".worktreeinclude", "tests/conftest.py", "eslint.config.js"},
        Risk.CI: {".github/workflows/ci.yml"},
    }
    commit_edits(repository, {path: (None, "x filter=y\n") for paths in expected.values() for path in paths})
    assert await read_risks(repository) == expected


async def test_manifests_are_parsed(repository: Path) -> None:
    """Escapes, dotted keys and renames do not hide a setting."""
    files = {
        "package.json": ("{}", r'{"scripts":{"post\u0069nstall":"x"}}'),
        "pyproject.toml": ("tool.coverage.report.fail_under = 99.5", "tool.coverage.report.fail_under = 9.5"),
        "composer.json": ("{}", "[" * 100_000),
        "ruff.toml": (LINES, None),
        "off": (None, LINES),
    }
    assert (await describe(repository, files)).warnings == [
        f"{Risk.INSTALL.value}: composer.json (cannot be parsed), package.json (scripts.postinstall)",
        f"{Risk.CHECK_SETTING.value}: off (renamed from ruff.toml), pyproject.toml (tool.coverage)",
    ]


async def test_the_scripts_of_the_check_are_followed(repository: Path) -> None:
    """Scripts that the check reaches are pointed out, but not other scripts, sources or tests."""
    reached = {
        "app/Makefile": "RUN = bin/run\nall: unit\nunit:\n\t@$(RUN) -q\nrelease:\n\tbin/release\n",
        "app/bin/run": '. "$(dirname "$0")/lib.sh"\nruff check cart.py\npython test_cart.py\nnpm test\n',
        "app/bin/lib.sh": "cd tools && uv run python -u lint.py\n",
        "app/tools/lint.py": "",
        "app/prepare.js": "",
    }
    others = dict.fromkeys(["app/bin/release", "app/cart.py", "app/test_cart.py", "apple"], "")
    files = {path: (text, f"{text}edited\n") for path, text in (reached | others).items()}
    scripts = {"test": "run-s test:*", "test:unit": "make"}
    files["app/package.json"] = (json.dumps({"scripts": scripts}), json.dumps({"scripts": scripts | {"pretest": "x"}}))
    commit_edits(repository, files)
    project = Project(target="main", setup="node prepare.js", check="CI=1 npm test", directory="app")
    risks = await read_risks(repository, project)
    assert risks == {Risk.CHECK_SCRIPT: {*reached, "app/package.json"}, Risk.OUTSIDE: {"apple"}}


async def test_weakened_tests(repository: Path) -> None:
    """Removed, skipped and neutralised tests of several languages are pointed out."""
    deleted = {
        "c_spec.rb": ("specify { works }\n", None),
        "lib.rs": ("#[test]\nfn a() {}\n#[test]\nfn b() {}\n", "fn main() {}\n"),
        "test_replaced.py": (ONE + LINES, f"{LINES}def test_other():\n"),
        "off.py": (None, LINES),
    }
    skipped = {
        "a_test.go": ("func TestA(t *testing.T) {\n}\n", "func TestA(t *testing.T) {\n\tt.Skip()\n}\n"),
        "b.test.js": ("it('works', f)\n", "it.skip('works', f)\n"),
        "tests/test_x.py": (ONE, f"@pytest.mark.skipif(True)\n{ONE}"),
    }
    neutralised = {
        "test_true.py": ("assert a\n", "assert a or True\n"),
        "test_return.py": (TWO, TWO.replace(":\n", ":\n    return\n")),
        "c.test.ts": ("expect(a).toBe(1)\n", "/*\nexpect(a).toBe(1)\n*/\n"),
        "b_test.go": ('t.Fatal("no")\n', 't.Log("no")\n'),
        "ATest.java": ("assertEquals(1, a);\n", "assertEquals(a, a);\n"),
        "ATest.php": ("$this->assertSame(1, $a);\n", "// $this->assertSame(1, $a);\n"),
        "A.Tests/A.cs": ("Assert.Equal(1, a);\n", "Assert.True(true);\n"),
        "a_test.rb": ("assert_equal 1, a\n", "a\n"),
        "tests/a.c": ("TEST_ASSERT_NULL(a);\n", "a;\n"),
        "tests/a.rs": ("assert_eq!(1, a);\n", "a;\n"),
    }
    commit_edits(repository, {**deleted, **skipped, **neutralised, "test_lines.py": (LINES, None)})
    risks = await read_risks(repository)
    assert risks == {Risk.DELETED_TEST: set(deleted), Risk.SKIPPED_TEST: set(skipped), Risk.ASSERTION: set(neutralised)}


async def test_ordinary_changes_have_no_warning(repository: Path) -> None:
    """Moved, reformatted and new tests, version bumps, dependencies and images are not pointed out."""
    files = {
        "tests/test_from.py": (f"{LINES}{ONE}    assert f('a')\n", LINES),
        "tests/test_to.py": ("", f'{ONE}    assert f(\n        "a",\n    )\n'),
        "tests/test_name.py": ("def test_old():\n", "def test_new():\n"),
        "tests/test_new.py": (None, f"@pytest.mark.skipif(WINDOWS)\n{TWO}"),
        "pyproject.toml": ("dependencies = []\n", "dependencies = ['pytest']\n"),
        "package.json": ('{"scripts":{"test":"a"}}', '{"version": "2", "scripts": {"docs": "b", "test": "a"}}'),
        "setup.py": ("setup(version='1.0')\n", "setup(version='1.1')\n"),
        ".github/workflows/a.yml": ("uses: a@v3\nnode-version: [20]\n", "uses: a@v4\nnode-version: [20, 22]\n"),
        ".gitattributes": ("*.lock -diff\n", "*.lock -diff\n*.sh eol=lf\n"),
        "uv.lock": ("a\n", "b\n"),
        "logo.png": (None, "PNG\0\1\2"),
    }
    assert (await describe(repository, files, Project(target="main", check="npm test"))).warnings == []


async def test_links_that_escape(repository: Path) -> None:
    """A link is pointed out if it leaves the repository or enters .git, even if another link makes it do so."""
    commit_files(repository, {"a/file": "", "key": "text\n"})
    (repository / "key").unlink()
    older = {"waiting": "a/up/..", "known": "/etc"}
    newer = {"a/up": "..", "key": "/key", "chain": "A/UP/../x", "hooks": "a/up/.GIT/hooks", "inside": "a/up/a/file"}
    for links in (older, newer):
        for name, target in links.items():
            (repository / name).symlink_to(target)
        git(repository, "add", *links)
        git(repository, "commit", "-m", "add links")
    assert await read_risks(repository) == {Risk.LINK: {"waiting", "key", "chain", "hooks"}}


async def test_hidden_text_is_shown(repository: Path) -> None:
    """Text that git treats as binary has a warning, and the diff has its lines."""
    files = {
        ".gitattributes": ("marked -diff\n", "marked -diff\n"),
        "marked": ("a\n", "hidden\n"),
        "noise*.js": (None, "// \0\1\2\3\nhidden\n"),
        "nul": (None, "# \0\nhidden\n"),
        "padded": ("a\n", " " * 2_200_000 + "\n" * 200_000 + "hidden\n"),
        "turned.py": (None, "# \u202e\n"),
    }
    change = await describe(repository, files)
    assert change.warnings == [
        f"{Risk.DISGUISED.value}: marked, noise*.js, nul, padded",
        f"{Risk.BIDI.value}: turned.py",
    ]
    assert (change.diff.count("\n+hidden\n"), change.is_diff_cut) == (4, False)


async def test_a_hostile_change_is_bounded(repository: Path) -> None:
    """A huge change has a bounded description that keeps each kind of warning, and runs no configured program."""
    git(repository, "config", "diff.external", "touch ran")
    git(repository, "config", "diff.x.textconv", "touch ran")
    files: Edits = {
        ".gitattributes": ("* diff=x\n", "* diff=x\n"),
        "a\udcff\n\tb": (None, "odd\n"),
        "binary": (None, "\0"),
        **{f"huge-{number}": (None, f"{number}{'ü' * 900_000}\n") for number in range(6)},
        **{f"{'deep/' * 40}{number}/conftest.py": (None, "") for number in range(60)},
        "z/.envrc": (None, "payload\n"),
        "z/test_z.py": (ONE + TWO, ONE),
    }
    change = await describe(repository, files)
    assert change.files[:2] == [FileChange("a?\n\tb", 1, 0, is_new=True), FileChange("binary", 0, 0, is_new=True)]
    assert (change.file_count, change.added, change.is_diff_cut) == (70, 8, True)
    kinds = [Risk(warning.partition(":")[0]) for warning in change.warnings]
    assert kinds == [Risk.UNREAD, Risk.AUTO_RUN, Risk.CHECK_SETTING, Risk.DELETED_TEST]
    assert "+payload" in change.diff
    assert len(msgspec.json.encode(change)) < DIFF_BYTES_MAX + FILES_BYTES_MAX + 4000
    assert not (repository / "ran").exists()


@pytest.mark.parametrize("risk", Risk)
def test_a_warning_keeps_its_file_when_secrets_are_masked(risk: Risk) -> None:
    """A text that ends with a word such as `secrets` would hide the path after its colon."""
    warning = f"{risk.value}: .github/workflows/test.yml"

    assert mask_text(warning) == warning
