"""Turns the user's global git configuration, with all its includes, into one file without credentials."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.machine.git import git_environment, run_git
from claudebench.work.git.command import format_setting
from claudebench.work.programs.sandbox.registry_settings import SettingsCopy, expand_path
from claudebench.work.programs.sandbox.variables import is_secret, remove_logins

if TYPE_CHECKING:
    from collections.abc import Mapping

    from claudebench.work.programs.sandbox.admission import FileAdmission

LOCATION_VARIABLES = ("HOME", "XDG_CONFIG_HOME", "GIT_CONFIG_GLOBAL")
LEFT_OUT = re.compile(
    r"""
    (include | includeif) \..*                                  # git has inserted their content
    | (credential | sendemail | imap) \..* | core\.askpass | http\.(.*\.)?(extraheader | cookiefile | sslcert)
    | .*\.gpgsign | tag\.forcesignannotated                     # without the key, a test's commits would fail
    | url\.(ssh:// | [\w.-]+@).*                                # without the key, only HTTPS can clone
    """,
    re.VERBOSE,
)
FILE_SETTING = re.compile(
    r"core\.(excludesfile|attributesfile)|commit\.template|init\.templatedir|http\.(.*\.)?sslca(info|path)"
)
TIMEOUT_S = 30


class GitSettings(NamedTuple):
    """The sandbox's global git configuration, and the folders of the user's global hooks."""

    file: SettingsCopy
    hook_folders: list[Path]


def copy_git_settings(environment: Mapping[str, str], checkout: Path, admission: FileAdmission) -> GitSettings:
    """Return the global settings that apply to a checkout. The repository's own settings have no part in them."""
    sections = []
    files = []
    hook_folders = []
    for key, value in _read_global_settings(environment, checkout, admission):
        if LEFT_OUT.fullmatch(key) or is_secret(key, value):
            continue
        sections.append(format_setting(key, value) + "\n")
        if FILE_SETTING.fullmatch(key):
            files.append(expand_path(value, environment))
        elif key == "core.hookspath":
            hook_folders.append(expand_path(value, environment))
    return GitSettings(SettingsCopy(expand_path("~/.gitconfig", environment), "".join(sections), files), hook_folders)


def _read_global_settings(
    environment: Mapping[str, str], checkout: Path, admission: FileAdmission
) -> list[tuple[str, str]]:
    # Git runs outside the sandbox here, so it must not get the worktree's PATH.
    variables = {name: value for name, value in git_environment().items() if name not in LOCATION_VARIABLES}
    variables |= {name: environment[name] for name in LOCATION_VARIABLES if name in environment}
    arguments = ("config", "--list", "--show-scope", "--show-origin", "--null")
    output = run_git(checkout, *arguments, env=variables, timeout_s=TIMEOUT_S).stdout
    fields = os.fsdecode(output).split("\0")
    settings = []
    for scope, origin, entry in zip(fields[::3], fields[1::3], fields[2::3], strict=False):
        key, has_value, value = remove_logins(entry).partition("\n")
        # A file that a repository can write could name a private key as the ignore file.
        if scope == "global" and admission.admit(Path(origin.removeprefix("file:"))):
            settings.append((key, value if has_value else "true"))
    return settings
