"""Removes the credentials that tools keep inside their installation, such as `etc/npmrc` under nvm.

Two kinds of files have them: a package manager's global settings, and the variables that an environment sets when it is
activated. The sandbox gets a copy of such a file, so that the rest of it still works.
"""

from __future__ import annotations

import glob
import os
import re
import stat
from pathlib import Path
from typing import TYPE_CHECKING

from claudebench.work.programs.sandbox.installations import SYSTEM_PATH
from claudebench.work.programs.sandbox.registry_settings import CredentialFilter, SettingsCopy, read_settings_file
from claudebench.work.programs.sandbox.variables import is_secret, remove_logins, remove_proxy_logins

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from claudebench.work.programs.sandbox.admission import FileAdmission
    from claudebench.work.programs.sandbox.policy import Mount

SETTINGS_FILES = (
    "etc/npmrc", "etc/yarnrc", "lib/node_modules/npm/npmrc", ".npmrc", "pip.conf", "etc/gemrc", ".condarc", "condarc",
    "condarc.d/*", ".mambarc", "conf/settings.xml", "gradle.properties",
)  # fmt: skip
VARIABLE_FILES = (
    "bin/activate", "bin/activate.fish", "bin/activate.csh", "bin/preactivate", "bin/postactivate", "bin/predeactivate",
    "bin/postdeactivate", "conda-meta/state", "etc/conda/*activate.d/*", "etc/conda/env_vars.d/*",
    "etc/homebrew/brew.env", ".env", ".env.local", ".envrc",
)  # fmt: skip
"""Both are glob patterns below the top folder of an installation. Their first part is literal."""
PROXY_FILES = (
    "environment", "profile.d/*", "apt/apt.conf", "apt/apt.conf.d/*", "dnf/dnf.conf", "wgetrc", "gitconfig", "npmrc",
    "pip.conf", "xdg/pip/pip.conf",
)  # fmt: skip
"""The files below `/etc` in which a machine's proxy is usually set."""
ASSIGNMENT = re.compile(
    r"""
    (?P<start> \b(?P<shell>\w+)= | "(?P<json>\w+)":\s* | \b(setenv|set\ -\w+)\ (?P<other_shell>\w+)\ )
    (?P<value> "[^"]*" | '[^']*' | [^\s;,{]+ )
    """,
    re.VERBOSE,
)


def copy_without_secrets(
    installations: Sequence[Mount], environment: Mapping[str, str], admission: FileAdmission
) -> Iterator[SettingsCopy]:
    """Yield a copy for each path at which the sandbox would see a file with a credential."""
    for prefix in _list_prefixes(installations, environment):
        for pattern, path in _find_candidates(prefix):
            file = admission.admit(path)
            targets = _list_targets(file.real, installations) if file else []
            original = read_settings_file(file.real) if file and targets else None
            if not original:
                continue
            if pattern in SETTINGS_FILES:
                text = _filter_settings(original, path.suffix, environment)
            else:
                text = ASSIGNMENT.sub(_empty_if_secret, remove_logins(original))
            if text != original:
                yield from (SettingsCopy(target, text) for target in targets)


def copy_without_proxy_login(system_settings: Path = Path("/etc")) -> Iterator[SettingsCopy]:
    """Yield a copy of each of the system's files that has the proxy's password."""
    for pattern in PROXY_FILES:
        for path in map(Path, _find(system_settings, pattern)):
            original = read_settings_file(path) or ""
            text = remove_proxy_logins(original)
            if text != original and path.stat().st_mode & stat.S_IROTH:  # any other file is hidden
                yield SettingsCopy(path, text)


def _find_candidates(prefix: Path) -> Iterator[tuple[str, Path]]:
    """Yield the files that match a pattern, each with that pattern."""
    for pattern in (*SETTINGS_FILES, *VARIABLE_FILES):
        first_part, _, _ = pattern.partition("/")
        if os.access(f"{prefix}/{first_part}", os.F_OK):  # much faster than a search, and this runs at each start
            yield from ((pattern, Path(name)) for name in _find(prefix, pattern))


def _list_prefixes(installations: Sequence[Mount], environment: Mapping[str, str]) -> set[Path]:
    folders = [mount.source for mount in installations]
    folders += [Path(entry) for entry in environment.get("PATH", "").split(":") if SYSTEM_PATH.fullmatch(entry)]
    prefixes = {*folders, *(folder.parent for folder in folders)}  # a mount can be only the `bin` of its prefix
    # conda and pyenv keep the environments of all projects in their own folder.
    environments = [name for prefix in prefixes for name in _find(prefix, "envs/*")]
    return {*prefixes, *map(Path, environments)} - {Path("/")}


def _find(prefix: Path, pattern: str) -> list[str]:
    return glob.glob(f"{glob.escape(str(prefix))}/{pattern}")  # noqa: PTH207 - pathlib is slower, and can raise


def _list_targets(file: Path, installations: Sequence[Mount]) -> list[Path]:
    """Return where a file appears in the sandbox. An installation is mounted under each of its names."""
    around = {file, *file.parents}
    targets = [mount.target / file.relative_to(mount.source) for mount in installations if mount.source in around]
    return [*targets, file] if SYSTEM_PATH.fullmatch(str(file)) else targets


def _filter_settings(original: str, suffix: str, environment: Mapping[str, str]) -> str:
    credential_filter = CredentialFilter(environment)
    text = credential_filter.apply(original, suffix)
    return text if credential_filter.has_found_any else original


def _empty_if_secret(assignment: re.Match[str]) -> str:
    name = assignment["shell"] or assignment["json"] or assignment["other_shell"]
    value = assignment["value"].strip("\"'")
    is_computed = value.startswith(("$", "`", "("))  # it is no secret, and may not end where the match does
    return assignment[0] if is_computed or not is_secret(name, value) else f'{assignment["start"]}""'
