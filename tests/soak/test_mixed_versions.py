"""Tests of servers of former commits on the same store. Run them with `pytest -m soak tests/soak -s`.

The former code comes from the git history; without it the tests are skipped.
"""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.integration.core.store.test_upgrade import is_outdated
from tests.integration.core.tasks.test_tasks import redis
from tests.scripts.server_load import ServerLoad
from tests.support.stores import python_path

from claudebench.core.store.schema_version import OLDEST_VERSION, SCHEMA_VERSION
from claudebench.testing import eventually, serve

if TYPE_CHECKING:
    from pathlib import Path


pytestmark = [pytest.mark.soak, pytest.mark.needs("redis-server")]


def git(*arguments: str) -> bytes:
    """Run git and return its output, or skip the test if it fails."""
    done = subprocess.run(("git", *arguments), capture_output=True, check=False)
    if done.returncode:
        pytest.skip(f"git {arguments[0]} says: {done.stderr.decode()[:200]}")
    return done.stdout


def first_commit(text: str, file: str) -> str:
    """Return the commit that has added a text to a file."""
    if not (found := git("log", "--reverse", "--format=%H", f"-S{text}", "--", file)):
        pytest.skip("the history does not reach back far enough")
    return found.decode().split()[0]


def former_environment(folder: Path, before: str = "") -> dict[str, str]:
    """Extract the first commit with this schema version, or its parent with `before="^"`; return its environment.

    Commits before the unreleased "1.0.0", which preceded 0.9.0, are left out: they need other packages.
    """
    schema = first_commit(f"SCHEMA_VERSION = {SCHEMA_VERSION}", "*/store/schema_version.py")
    oldest = first_commit('__version__ = "1.0.0"', "src/claudebench/__init__.py")
    later = git("rev-list", "--topo-order", "-1", schema, oldest).decode().strip()
    folder.mkdir()
    archive = git("archive", later + before, "src")
    subprocess.run(("tar", "-x", "-C", str(folder)), input=archive, check=True)
    return python_path(folder / "src")


async def test_a_former_version_with_the_same_schema(tmp_path: Path) -> None:
    """Servers of two versions with one schema version share a store without losing or repeating a task."""
    async with (
        redis(tmp_path) as url,
        serve(tmp_path / "old", "--redis-url", url, env=former_environment(tmp_path / "former")) as old,
        serve(tmp_path / "new", "--redis-url", url) as new,
        ServerLoad(old) as load,
    ):
        for server in (new, old, new, old, new):
            await load.wait_for_progress(200)
            await load.change_server(server)
        await load.finish()


@pytest.mark.skipif(OLDEST_VERSION == SCHEMA_VERSION, reason="no older schema version can be migrated")
async def test_a_former_version_with_an_older_schema(tmp_path: Path) -> None:
    """A new server migrates the store of an older one, which refuses commands from then on; nothing is lost."""
    async with (
        redis(tmp_path) as url,
        serve(tmp_path / "old", "--redis-url", url, env=former_environment(tmp_path / "former", "^")) as old,
        ServerLoad(old) as load,
        old.client() as caller,
    ):
        await load.wait_for_progress(200)
        async with serve(tmp_path / "new", "--redis-url", url) as new:
            await eventually(lambda: is_outdated(caller, SCHEMA_VERSION))
            await load.change_server(new)
            await load.wait_for_progress(200)
            found = await load.finish()
    assert load.created <= {f"t-{n}" for n in found.tasks}
