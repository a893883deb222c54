"""Recognises the check of a repository in a command line whose exit code is known. A doubtful line is not the check."""

from __future__ import annotations

import os
import re
import shlex

_REDIRECTION = re.compile(r" +(2>&1|[12&]?>>? *[\w./-]+)")
_ACTIVATION = re.compile(r"(?:^|(?<=&& )|(?<=; ))(\.|source) \.venv/bin/activate && ")
_TOKEN = re.compile(r"""(?:"(?:\\.|[^"\\])*"|'[^']*'|\\.|[^;&|\n"'\\])+|&&|\|\||.""", re.DOTALL)
_WRAPPER = re.compile(
    r"^((CI|NO_COLOR|FORCE_COLOR)=\w+ |time |timeout \d+\w? |"
    r"(uv|(uv tool run )?(poetry|pdm)) run( --with pytest| --frozen| --locked| -q)* "
    r"|(\./)?\.?venv/bin/|python[\d.]* -m )+"
)
_PYTEST_OUTPUT = re.compile(r" (-[qvxs]+|-r\w+|--tb[= ]\w+|--no-header|--color=\w+|-p no:cacheprovider)(?= |$)")
_HIDES_FAILURE = {"||", ";", "\n", "&", "'", '"'}
_UNCLEAR = re.compile(r"^[#({]|\b(cd|pushd|popd|exit|exec|PYTEST_ADDOPTS)\b| #")


def is_check(line: str, folder: str, check: str, top: str) -> bool:
    """Return whether the success of the shell command `line` proves that the command `check` has passed.

    `folder` is the directory in which the line began, and `top` the root of the checkout, where the check must run.
    This function accesses the disk, so call it in a thread.
    """
    steps = _split(line)
    check_steps = _split(check)
    start = next((start for start in range(len(steps)) if steps[start : start + len(check_steps)] == check_steps), None)
    if start is None or (start and steps[start - 1] not in ("&&", ";", "\n")):
        return False
    # The steps before the check determine the directory in which it runs.
    for step in steps[:start]:
        if re.fullmatch(r"""cd ("[^"$]*"|'[^']*'|[^\s"'$\\]+)""", step):
            folder = os.path.join(folder, os.path.expanduser(shlex.split(step)[1]))  # noqa: PTH111, PTH118
        elif _UNCLEAR.search(step):
            return False
    # An operator after the check can hide its exit code, as in `pytest || true` or `pytest | tail`.
    has_pipefail = any(re.fullmatch(r"set -\w*o pipefail", step) for step in steps[:start])
    hiding = _HIDES_FAILURE if has_pipefail else _HIDES_FAILURE | {"|"}
    return hiding.isdisjoint(steps[start + len(check_steps) :]) and os.path.realpath(folder) == top


def _split(line: str) -> list[str]:
    """Split a line into commands and operators, without wrappers, redirections and pytest's output options.

    For example, `cd app && uv run pytest -q 2>&1` becomes `["cd app", "&&", "pytest"]`.
    """
    steps = []
    line = _REDIRECTION.sub("", line.strip())
    for token in _TOKEN.findall(_ACTIVATION.sub("", line)):
        step = _WRAPPER.sub("", " ".join(token.split()))
        step = re.sub(r"^(npm|pnpm|yarn) run ", r"\1 ", step)
        steps.append(_PYTEST_OUTPUT.sub("", step) if step.startswith("pytest ") else step or token)
    return steps
