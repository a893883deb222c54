"""The check runs on exactly one commit, without a token, and within its limits."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from typing import TYPE_CHECKING
from venv import EnvBuilder

import psutil
import pytest
from tests.integration.repositories import commit_files, git, scratch_repository, write_files

from claudebench.base.machine.project import Project
from claudebench.client.records.change import CheckResult
from claudebench.work.model import CHECK_BYTES_MAX, quote_output
from claudebench.work.worktrees.checkout import open_checkout
from claudebench.work.worktrees.worktrees import Worktrees

if TYPE_CHECKING:
    from pathlib import Path


@pytest.fixture
def shop(tmp_path: Path) -> Path:
    """A repository with a module."""
    return scratch_repository(tmp_path / "shop", {"src/shop.py": "print(1)\n", ".gitignore": ".env\nout/\n.venv/\n"})


async def check(shop: Path, command: str, setup: str = "", timeout_s: float = 300) -> CheckResult:
    """Run a check on the commit of the user."""
    project = Project(target="main", setup=setup, check=command, timeout_s=timeout_s)
    return await Worktrees(await open_checkout(shop), project).run_check(git(shop, "rev-parse", "HEAD"))


async def test_without_a_check_nothing_passes(shop: Path) -> None:
    """The result is `unchecked`, and no worktree is made."""
    assert await check(shop, "", "false") == CheckResult("unchecked")
    assert not shop.with_name("shop.worktrees").exists()


async def test_the_check_gets_no_token_and_its_output_is_bounded(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The setup gets none either. The result has the end of the output."""
    for name in ("CLAUDEBENCH_TOKEN", "CLAUDEBENCH_TOKEN_FILE", "CLAUDEBENCH_URL", "CLAUDEBENCH_REDIS_URL"):
        monkeypatch.setenv(name, "secret")

    result = await check(shop, "head -c 100000 /dev/zero; env | cat - saved | grep -c CLAUDEBENCH_", "env > saved")

    assert (result.state, result.output[-2:]) == ("failed", "\ufffd0")
    assert len(result.output.encode()) <= CHECK_BYTES_MAX


@pytest.mark.parametrize("passes", [100, 5000])
async def test_earlier_failures_stay_above_the_end(shop: Path, passes: int) -> None:
    """The result and its excerpt have each of them once, whether or not the result is truncated."""
    failures = r"printf '\033[31mnot'; printf ' ok 1 - chown\na.c:3: error: no\nok 2 - FAIL is parsed\n'"
    result = await check(shop, f"{failures}; seq -f 'ok %g' {passes}; false")

    assert result.output.count("not ok 1 - chown\na.c:3: error: no\n") == 1
    excerpt = quote_output("Failed.", result.output)
    assert excerpt.startswith("Failed.\n  | not ok 1 - chown\n  | a.c:3: error: no\n  | ...\n")
    assert excerpt.endswith(f"ok {passes}")


async def test_earlier_failures_are_bounded(shop: Path) -> None:
    """They leave room for the end, and a long line is not cut within a word, which may be a secret."""
    result = await check(shop, f"seq -f 'FAILED %g {'x' * 300}' 500; echo the end; false")

    assert "\nFAILED 1 ...\n" in result.output
    assert "\nFAILED 100 " not in result.output
    assert result.output.endswith("the end")
    assert len(json.dumps(result.output)) <= CHECK_BYTES_MAX


async def test_the_output_has_no_colours(shop: Path) -> None:
    """Some projects force them. They would hide the text from a user, and use up the space for it."""
    result = await check(shop, r"printf '\033[1;31m1 failed'; printf '\033[0m%.0s' $(seq 5000)")
    assert result.output == "1 failed"


async def test_the_output_has_no_overwritten_progress(shop: Path) -> None:
    """Thousands of updates of a progress line neither bury an error nor push it out."""
    progress = r"printf '\033[?25lChecking %s files\033[1G' $(seq 5000); printf '%s\r' $(seq 5000)"
    link = r"printf '\033[2K\033]8;;file:///a.js\033\\[warn] a.js\033]8;;\007\033(B\r\n'"
    result = await check(shop, f"echo error; {progress}; {link}; printf '1/2\\r2/2\\r'")
    assert result.output == "error\n[warn] a.js\n2/2"


async def test_the_processes_of_a_check_end_with_it(shop: Path) -> None:
    """A check that exceeds its time limit has failed."""
    left = await check(shop, "sleep 600 & echo $!")
    late = await check(shop, "sleep 600", timeout_s=0.2)

    assert not psutil.pid_exists(int(left.output))
    assert (late.state, late.output) == ("failed", "[ClaudeBench: the time limit of 0.2 s was exceeded]")
    assert (left.timed_out, late.timed_out) == (False, True)


@pytest.mark.parametrize(
    "mess",
    [
        "mkdir out empty; touch out/x src/new; git init -q nested; echo 2 > src/shop.py; rm .gitignore",
        "touch new; git add new; git commit -qm new",
        "git update-index --skip-worktree src/shop.py; echo 2 > src/shop.py",
        "echo 2 > data/db; touch data/new",
        "rm -rf $PWD",
    ],
)
async def test_a_check_leaves_nothing_for_the_next(shop: Path, mess: str) -> None:
    """The next one finds the files of its commit and of the setup, and no others."""
    show = "find . | sort; cat src/shop.py data/db; git rev-parse HEAD"
    setup = "mkdir data; echo 1 > data/db"
    before = await check(shop, show, setup)
    await check(shop, mess, setup)

    assert (await check(shop, show, setup)).output == before.output


async def test_stale_bytecode_does_not_decide(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Python takes a file with the same size and second for unchanged, also if the setup has compiled it."""
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
    command = f"cd src; touch -t 202601010000 *.py; {sys.executable} -S -c 'import shop'"
    first = await check(shop, command, setup=command)
    commit_files(shop, {"src/shop.py": "print(2)\n"})

    assert (first.output, (await check(shop, command, setup=command)).output) == ("1", "2")


async def test_the_setup_is_kept_until_its_input_changes(shop: Path) -> None:
    """Its input is the manifests, the files that it names, and the included files. It then starts from nothing."""
    write_files(shop, {".worktreeinclude": ".env", ".env": "A=1\n"})
    setup = f"mkdir .venv; echo >> {shop.parent}/runs; true ./tools/prepare.sh"
    runs = []
    for name in ("README", "docs/index.md", "requirements/dev.txt", "uv.lock", "tools/prepare.sh", "src/shop.py"):
        commit_files(shop, {name: "1"})
        runs.append((await check(shop, f"test -d .venv && wc -l < {shop.parent}/runs", setup)).output)
    write_files(shop, {".env": "A=22\n"})

    assert runs == ["1", "1", "2", "3", "4", "4"]
    assert (await check(shop, "cat .env", setup)).output == "A=22"


async def test_a_failed_setup_is_a_failed_check(shop: Path) -> None:
    """The result names the command that failed, and the next check tries it again."""
    setup = f"ls {shop}/network"
    failed = await check(shop, "true", setup)
    write_files(shop, {"network": ""})

    assert (failed.state, failed.command) == ("failed", setup)
    assert (await check(shop, "true", setup)).state == "passed"


async def test_checks_run_one_at_a_time(shop: Path) -> None:
    """Each worker has its own `Worktrees`, and they share one worktree."""
    command = f"mkdir {shop}/busy && sleep 0.2 && rmdir {shop}/busy"

    assert [each.state for each in await asyncio.gather(check(shop, command), check(shop, command))] == ["passed"] * 2


async def test_tools_in_the_checkout_of_the_user_are_not_used(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """They would test the user's files instead of the commit. The output explains what to do."""
    write_files(shop, {".venv/bin/shoptest": "#!/bin/sh\n"})
    (shop / ".venv/bin/shoptest").chmod(0o755)
    monkeypatch.setenv("PATH", f"{shop}/.venv/bin:{os.environ['PATH']}")

    result = await check(shop, "shoptest")

    assert (result.state, "create them with --setup" in result.output) == ("failed", True)


async def test_an_editable_installation_leads_to_the_commit(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A Python outside of the checkout imports the code that is checked, although it has the user's installed."""
    venv = shop.with_name("venv")
    record = json.dumps({"dir_info": {"editable": True}, "url": shop.as_uri()})
    packages = venv / "lib" / f"python{sys.version_info.major}.{sys.version_info.minor}" / "site-packages"
    EnvBuilder(symlinks=True).create(venv)
    write_files(packages, {"shop.pth": f"{shop}/src\n", "shop-1.dist-info/direct_url.json": record})
    write_files(shop, {"src/shop.py": "print('uncommitted')"})
    monkeypatch.setenv("PATH", f"{venv}/bin:{os.environ['PATH']}")

    assert (await check(shop, "python3 -c 'import shop'")).output == "1"


async def test_build_caches_survive_but_no_output_or_packages(shop: Path) -> None:
    """They also survive a new setup, but not the folder of their project."""
    commit_files(shop, {"gone/a": ""})
    kept = [".next/cache", "src/target", "src/target/debug/.fingerprint"]
    folders = " ".join([*kept, "src/target/debug", ".next", "out", "env", ".pytest_cache", "gone/target"])
    tags = " ".join(f"{folder}/CACHEDIR.TAG" for folder in ("src/target", "env", ".pytest_cache", "gone/target"))
    await check(shop, f"for d in {folders}; do mkdir -p $d; touch $d/made; done; touch {tags} env/pyvenv.cfg", "true")

    for name, text in (("gone/a", None), ("Cargo.lock", "1")):
        commit_files(shop, {name: text})
        result = await check(shop, "find . -name made", "true")
        assert set(result.output.split()) == {f"./{folder}/made" for folder in kept}


async def test_long_output_is_not_cut_inside_a_word(shop: Path) -> None:
    """The rest of a token would escape masking."""
    token = "0123456789" * 4
    result = await check(shop, f"echo FAILED first; for n in $(seq 1000); do echo {token}; done; false")

    assert {word for word in result.output.split() if word.isdecimal()} == {token}


async def test_a_half_written_cache_fails_only_one_check(shop: Path) -> None:
    """After an interrupted check, a failure discards the build caches."""
    build = "mkdir -p target; touch target/CACHEDIR.TAG; ! test -e target/half"

    interrupted = await check(shop, f"{build}; touch target/half; sleep 600", timeout_s=2)
    results = [await check(shop, build), await check(shop, build)]

    assert interrupted.timed_out
    assert results[1].state == "passed"


async def test_a_build_cache_notices_each_step_of_a_bisection(shop: Path) -> None:
    """That holds even for a tool that compares times in whole seconds."""
    is_fresh = '[ "$(date -r src/shop.py +%s)" = "$(cat out/time)" ] 2> /dev/null'
    build = "cp src/shop.py out; date -r src/shop.py +%s > out/time"
    command = f"mkdir -p out; touch out/CACHEDIR.TAG out/time; {is_fresh} || {{ {build}; }}; cat out/shop.py"
    for text in ("good", "bad", "good"):
        commit_files(shop, {"src/shop.py": text})
        assert (await check(shop, command)).output == text
