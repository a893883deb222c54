"""Compares the version of an installed agent with the oldest supported one, which `known_agents.py` names."""

from __future__ import annotations

import json
import re
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from claudebench.base.known_agents import KNOWN_AGENTS, KnownAgent
from claudebench.base.machine.files import open_regular

TIMEOUT_S = 15
MANIFEST_BYTES_MAX = 65_536
_VERSION = re.compile(r"(?<![\d.])(\d{1,9})\.(\d{1,9})\.(\d{1,12})")


class AgentVersion(NamedTuple):
    """The numbers of a release. A suffix such as `-alpha.1` is left out."""

    major: int
    minor: int
    patch: int

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}.{self.patch}"


UNRELEASED = AgentVersion(0, 0, 0)  # what a build from source reports
CLAUDE_WITH_ALL_EVENTS = AgentVersion(2, 1, 335)
"""`init` also gives all hooks to an earlier Claude Code, so that the guard is complete once that has updated itself."""


def find_version_problem(name: str, program: str) -> str | None:
    """Return a warning if an agent's program is too old. A program that reports no version causes none."""
    agent = KNOWN_AGENTS[name]
    # Some agents take seconds to print their version, so the manifest comes first. It cannot prove that an agent is
    # too old, because Copilot updates itself outside its package.
    packaged = _read_package_version(agent, Path(program))
    if packaged and packaged >= _find_oldest(agent, packaged):
        return None
    version = _request_version(program)
    if version is None or version == UNRELEASED:
        return None
    oldest = _find_oldest(agent, version)
    if version >= oldest:
        return None
    return f"{agent.title} {version} is older than the oldest supported version {oldest}; update it"


def find_unknown_events_problem(program: str) -> str | None:
    """Return a warning if a Claude Code is too old to know the events of all our hooks."""
    version = _request_version(program)
    if version is None or version >= CLAUDE_WITH_ALL_EVENTS:
        return None
    return (
        f"Claude Code {version} warns of unknown hook events at each start, and may run the commands in skills "
        f'unchecked; choose "Continue" there, or update it to {CLAUDE_WITH_ALL_EVENTS} or newer'
    )


def _find_oldest(agent: KnownAgent, version: AgentVersion) -> AgentVersion:
    """Return the oldest supported release of the same major version, or else the oldest of all."""
    releases = sorted(filter(None, map(_parse, agent.oldest_versions.values())))
    return next((release for release in releases if release.major == version.major), releases[0])


def _read_package_version(agent: KnownAgent, program: Path) -> AgentVersion | None:
    """Return the version of the agent's npm package that contains the program, if there is one."""
    for folder in program.resolve().parents:
        with suppress(OSError, ValueError, LookupError, TypeError, RecursionError):
            with open(folder / "package.json", "rb", opener=open_regular) as file:
                manifest = json.loads(file.read(MANIFEST_BYTES_MAX))
            if manifest["name"] in agent.oldest_versions:
                return _parse(manifest["version"])
    return None


def _request_version(program: str) -> AgentVersion | None:
    try:
        process = subprocess.run(  # noqa: S603 - the user's own program
            (program, "--version"), input=b"", capture_output=True, timeout=TIMEOUT_S, check=True
        )
    except (OSError, subprocess.SubprocessError):
        return None
    return _parse(process.stdout.decode(errors="replace"))


def _parse(text: str) -> AgentVersion | None:
    match = _VERSION.search(text)
    return AgentVersion(*map(int, match.groups())) if match else None
