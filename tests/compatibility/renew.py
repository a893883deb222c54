"""Writes the snapshot of the interface and the sample data directory of this version.

    python -m tests.compatibility.renew [--check]

With `--check`, it writes nothing, and exits with 1 if one of them is missing or was made from other code.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import sys
from pathlib import Path

from scripts.promised import SNAPSHOT, find_promised
from tests.compatibility.comparison import find_breaks, format_interface, parse_interface
from tests.compatibility.interface import describe_interface
from tests.compatibility.sample_data import format_facts, write_sample
from tests.support.git import git

from claudebench import __version__

ROOT = Path(__file__).parents[2]
SAMPLES = Path(__file__).with_name("data")
ARCHIVE = SAMPLES / f"{__version__}.tar.gz"
FACTS = SAMPLES / f"{__version__}.json"
COMMAND = ".venv/bin/python -m tests.compatibility.renew"


def _format_snapshot() -> str:
    interface = describe_interface(find_promised())
    return f"# {__version__} - written by renew.py; comparison.py explains it.\n{format_interface(interface)}"


def _hash_source() -> str:
    digest = hashlib.sha256()
    for name in git(ROOT, "ls-files", "src").splitlines():
        digest.update(name.encode() + hashlib.sha256((ROOT / name).read_bytes()).digest())
    return digest.hexdigest()


def check() -> str | None:
    """Return what is outdated."""
    if not (ARCHIVE.exists() and FACTS.exists()) or json.loads(FACTS.read_text())["source"] != _hash_source():
        return f"the sample data of {__version__} is missing, or was written by other code; run: {COMMAND}"
    if SNAPSHOT.read_text() != _format_snapshot():
        return f"{SNAPSHOT.name} is not the interface of this code; run: {COMMAND}"
    return None


def renew() -> str | None:
    """Write the files, or return why they must stay."""
    if git(ROOT, "tag", "--list", f"v{__version__}"):
        return f"{__version__} is released, so its files must stay; set the next __version__ first"
    text = SNAPSHOT.read_text()
    former = text.split()[1]
    breaks = "\n".join(find_breaks(parse_interface(text), describe_interface(find_promised())))
    if breaks and former != __version__ and former.split(".")[0] == __version__.split(".")[0]:
        return f"these changes since {former} need a new major version:\n{breaks}"
    facts = asyncio.run(write_sample(ARCHIVE))
    FACTS.write_text(format_facts({"source": _hash_source(), **facts}))
    SNAPSHOT.write_text(_format_snapshot())
    return None


if __name__ == "__main__":
    sys.exit(check() if sys.argv[1:] == ["--check"] else renew())
