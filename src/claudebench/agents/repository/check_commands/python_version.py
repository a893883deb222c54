"""Chooses the Python for uv. By itself, uv can pick one that is too new for a project's pinned dependencies."""

from __future__ import annotations

import os
import re
from shutil import which
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from claudebench.agents.repository.check_commands.folder import ProjectFolder

OLDEST_MINOR = 8  # uv cannot download an older Python
MINOR_VERSION = re.compile(r"(?<![\d.])3\.(\d\d?)(?!\d)")
CLASSIFIER = re.compile(r"Python :: 3\.\d+")
CI_VERSIONS = re.compile(r"(?i)\b(?:py|python|python[-_]versions?):.*(?:\n(?:- )?[\"']?(?:3\.|pypy).*)*")
"""A setting such as `python-version:`, with the versions on its line or in a list below it."""


def choose_python_options(folder: ProjectFolder) -> list[str]:
    """Return uv's options for a Python that the project supports, or else for the user's `python3`."""
    required = str(folder.value("pyproject.toml", "project", "requires-python") or "")
    has_upper_bound = re.search(r"<|==|~=", required)
    is_pinned = any(place.has_committed(".python-version") for place in (folder, *folder.parents))
    if has_upper_bound or is_pinned or os.environ.get("UV_PYTHON"):
        return []  # uv follows these, and an option would override them

    oldest = max([OLDEST_MINOR, *_find_minor_versions(required)])
    mentions = CI_VERSIONS.findall(folder.ci) + CLASSIFIER.findall(folder.read("pyproject.toml", "setup.*"))
    supported = [minor for minor in _find_minor_versions(" ".join(mentions)) if minor >= oldest]
    if supported:
        return [f"-p '>=3.{min(supported)},<3.{max(supported) + 1}'"]

    python = which("python3")
    if not python:
        return []
    # Detection executes nothing, but `python3` is usually a link to a name such as `python3.12`.
    is_new_enough = any(minor >= oldest for minor in _find_minor_versions(os.path.realpath(python)))
    if required and not is_new_enough:
        return []
    return ['-p "$(command -v python3)"']  # to uv, the bare name means any Python 3


def _find_minor_versions(text: str) -> list[int]:
    return [int(minor) for minor in MINOR_VERSION.findall(text)]
