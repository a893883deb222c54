"""Applies all rules to a change, and writes one warning for each kind of risk."""

from __future__ import annotations

import asyncio
import os
import re
import sys
from typing import TYPE_CHECKING

from claudebench.work.git.diffs import read_blobs, read_single_patches
from claudebench.work.merge_queue.risks.check_scripts import find_check_scripts
from claudebench.work.merge_queue.risks.links import find_escaping_links
from claudebench.work.merge_queue.risks.manifests import MANIFEST_BYTES_MAX, list_changed_keys, select_keys
from claudebench.work.merge_queue.risks.rules import LOCK_FILE, PYTHON_TOOLS, RULES, FileRisk, Risk, RiskRule, fold_path
from claudebench.work.merge_queue.risks.weakened_tests import can_have_tests, find_weakened_tests
from claudebench.work.model import fit

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from claudebench.base.machine.project import Project
    from claudebench.work.git.command import Git
    from claudebench.work.git.diffs import FileDiff, TreeDiff

NAMES_BYTES_MAX = 260  # in one warning
PATH_BYTES_MAX = 120
DETAIL_BYTES_MAX = 80
BIDI_CONTROL = re.compile(r"[\u202a-\u202e\u2066-\u2069]")
VERSION = re.compile(
    r"""
    (?<=@) (?:[0-9a-f]{40} | v?\d[.\d]*) (?:[ ]+\#[ ]?v?[.\d]+)?                           # checkout@v4
    | (?<![.\d]) \d+\.\d+\.\d+ (?:(?:a|b|rc)\d+)? (?!\.?\d)                                # 1.2.3, but no IP address
    | (?<=\w[=>~]=) \d+\.[.\d]+ | (?<=gradle-) [.\d]+                                      # pytest>=8.1
    | (?P<key>version | \brev | \bgo | runs-on) [ ]?[:=] (?:[ \[,'"]*+ [-a-z]*+ \d[-.\w]*+)+  # version: [20, 22]
    """,
    re.VERBOSE,
)
PACKAGE_METADATA = re.compile(r"""^ +['"](\w[\w ]* :: [-\w :.]+|[-\w]+[=>~]=[.,<\w]+)['"],\n""", re.MULTILINE)
"""A line of `setup.py` with only a classifier or a requirement."""


async def find_risks(git: Git, project: Project, diffs: list[TreeDiff]) -> list[FileRisk]:
    """Return the risks in a change's commits. Patches that padding has displaced are read if they matter."""
    risks = []
    for diff in diffs:
        rules = [*RULES, *await _read_project_rules(git, diff.old, project)]
        risks += await _apply_rules(git, diff, rules)
        risks += await find_escaping_links(git, diff)
        risky_paths = {found.path for found in risks}
        unread = [file for file in diff.files if not file.is_complete and not file.is_binary]
        wanted = [file for file in unread if file.path in risky_paths or (file.deleted and can_have_tests(file.path))]
        await read_single_patches(git, diff, wanted)
    files = [file for diff in diffs for file in diff.files]
    # A large change takes seconds to search, and the worker has to renew its leases meanwhile.
    risks += await asyncio.to_thread(lambda: [*find_weakened_tests(files), *_find_unnoticed(files, project)])
    return risks


def describe_risks(risks: list[FileRisk]) -> list[str]:
    """Return one warning for each kind, so that no number of harmless files can displace another kind."""
    # Files near the top directory have the widest effect, so they are named first.
    ordered = sorted(set(risks), key=lambda found: (found.path.count("/"), found.path, found.detail))
    warnings = []
    for risk in Risk:
        names = [_name_file(found) for found in ordered if found.risk is risk]
        if names:
            warnings.append(f"{risk.value}: {_join_first(names)}")
    return warnings


def _name_file(found: FileRisk) -> str:
    name = fit(found.path, PATH_BYTES_MAX, keep_end=True)
    if len(name) < len(found.path):
        name = f"...{name}"
    return f"{name} ({fit(found.detail, DETAIL_BYTES_MAX)})" if found.detail else name


def _join_first(names: list[str]) -> str:
    text = names[0]
    for shown_count, name in enumerate(names[1:], start=1):
        longer = f"{text}, {name}"
        if fit(longer, NAMES_BYTES_MAX) != longer:
            return f"{text} and {len(names) - shown_count} more"
        text = longer
    return text


async def _read_project_rules(git: Git, tree: str, project: Project) -> list[RiskRule]:
    """Return the rules that depend on the project's commands and git configuration."""
    scripts, hooks_folder = await asyncio.gather(find_check_scripts(git, tree, project), _read_hooks_folder(git))
    # `python -m` imports from the working directory first, and many projects put `src` on the import path.
    start = rf"^({_as_pattern(project.directory)}/)?"
    rules = [
        RiskRule(Risk.SHADOW, rf"{start}(src/)?_?({'|'.join(PYTHON_TOOLS)}|pluggy)(\.pyc?|/__(init|main)__\.py)"),
        RiskRule(Risk.SHADOW, rf"{start}({'|'.join(sys.stdlib_module_names)})\.pyc?"),
    ]
    if scripts.paths:
        rules.append(RiskRule(Risk.CHECK_SCRIPT, " ".join(rf"^{_as_pattern(path)}\Z" for path in scripts.paths)))
    if scripts.keys:  # in every manifest, because a workspace passes a script's name on to its packages
        rules.append(RiskRule(Risk.CHECK_SCRIPT, r"(package|composer)\.json", keys=" ".join(scripts.keys)))
    if hooks_folder == ".":
        rules.append(RiskRule(Risk.GIT_HOOK, r"^(pre|post|prepare|commit|reference)-[-a-z]+\Z"))
    elif hooks_folder:
        rules.append(RiskRule(Risk.GIT_HOOK, f"^{_as_pattern(hooks_folder)}"))
    return rules


def _as_pattern(path: str) -> str:
    """Return a pattern for exactly this path. It has no spaces, because they separate a rule's patterns."""
    return r"\s".join(map(re.escape, re.split(r"\s", fold_path(path))))


async def _read_hooks_folder(git: Git) -> str:
    """Return `core.hooksPath` relative to the top directory, or '' if it is not set."""
    output = await git.run("config", "--type=path", "--get-all", "core.hooksPath")
    configured = output.split("\n")[:-1]  # the last value is ours, which switches hooks off
    return _resolve_from(git.directory, configured[-1]) if configured else ""


def _resolve_from(top: Path, path: str) -> str:
    return os.path.relpath(os.path.realpath(top / path), os.path.realpath(top))


async def _apply_rules(git: Git, diff: TreeDiff, rules: list[RiskRule]) -> list[FileRisk]:
    matches = await asyncio.to_thread(lambda: [(file, _select_rules(file, rules)) for file in diff.files])
    manifests = [file for file, file_rules in matches if any(rule.keys for rule in file_rules)]
    blobs = [blob for file in manifests for blob in (file.old_blob, file.blob)]
    contents = await read_blobs(git, blobs, MANIFEST_BYTES_MAX)
    risks: list[FileRisk] = []
    for file, file_rules in matches:
        if file_rules:
            risks += await asyncio.to_thread(_judge_file, file, file_rules, contents)
    return risks


def _select_rules(file: FileDiff, rules: list[RiskRule]) -> list[RiskRule]:
    paths = {fold_path(file.old_path), fold_path(file.path)}
    return [rule for rule in rules if any(map(rule.path.search, paths))]


def _judge_file(file: FileDiff, rules: list[RiskRule], contents: dict[str, bytes]) -> list[FileRisk]:
    """Return a file's risks according to the rules that match its path."""
    if _is_version_bump(file):
        return []
    changed_keys = list_changed_keys(file, contents) if any(rule.keys for rule in rules) else []
    rename = f"renamed from {file.old_path}" if file.old_path != file.path else ""
    risks = []
    for rule in rules:
        if not rule.keys:
            if not rule.lines or rename or not file.is_complete or any(map(rule.lines.search, file.lines("+", "-"))):
                risks.append(FileRisk(rule.risk, file.path, rename))
        elif changed_keys is None:
            risks.append(FileRisk(rule.risk, file.path, "cannot be parsed"))
        elif keys := select_keys(changed_keys, rule.keys):
            risks.append(FileRisk(rule.risk, file.path, ", ".join(dict.fromkeys(keys))))
            changed_keys = sorted(set(changed_keys) - set(keys))  # one warning for a setting is enough
    return risks


def _is_version_bump(file: FileDiff) -> bool:
    if file.status != "M" or file.mode != file.old_mode or file.is_binary or not file.is_complete:
        return False
    return all(_remove_versions(hunk.old) == _remove_versions(hunk.new) for hunk in file.hunks())


def _remove_versions(text: str) -> str:
    return VERSION.sub(r"\g<key>0", PACKAGE_METADATA.sub("", text))


def _find_unnoticed(files: list[FileDiff], project: Project) -> Iterator[FileRisk]:
    """Yield the files in which the reader or the check could miss something."""
    for file in files:
        if not file.is_complete:
            yield FileRisk(Risk.UNREAD, file.path)
        is_plain_lock_file = LOCK_FILE.search(file.path) and "\0" not in file.patch  # often large, or marked `-diff`
        if file.is_disguised and not is_plain_lock_file:
            yield FileRisk(Risk.DISGUISED, file.path)
        if any(map(BIDI_CONTROL.search, [file.path, *file.lines("+")])):
            yield FileRisk(Risk.BIDI, file.path)
        for path in {file.old_path, file.path}:
            if project.directory and not path.startswith(f"{project.directory}/"):
                yield FileRisk(Risk.OUTSIDE, path)
