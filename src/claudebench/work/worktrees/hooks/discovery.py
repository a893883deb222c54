"""Finds the commit hooks of the user's checkout: the installed ones, and the ones that a hook manager would install."""

from __future__ import annotations

import json
import os
import re
import shlex
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.machine.files import read_small

if TYPE_CHECKING:
    from claudebench.work.worktrees.checkout import Checkout

PRE_COMMIT = "pre-commit"
COMMIT_MSG = "commit-msg"
MANAGER_FILES = re.compile(
    r"(^|/)(\.husky/.*|\.huskyrc[^/]*|\.pre-commit-config\.ya?ml|prek\.toml|\.lefthook(-local)?/.*"
    r"|\.?lefthook(-local)?\.(ya?ml|toml|jsonc?)|\.?simple-git-hooks\.(json|[cm]?js)"
    r"|\.(lintstaged|commitlint)rc[^/]*|(husky|lint-staged|commitlint)\.config\.\w+)$"
)
"""The files that decide what a hook manager runs."""
LEFTHOOK_FILES = ("lefthook*.*", ".lefthook*.*", ".config/lefthook*.*")
PACKAGE_KEYS = ("husky", "simple-git-hooks", "lint-staged", "nano-staged", "commitlint")
OFF_SWITCHES = {
    "husky": ("HUSKY=0", "HUSKY_SKIP_HOOKS=1"),
    "lefthook": ("LEFTHOOK=0", "LEFTHOOK=false"),
    "simple-git-hooks": ("SKIP_SIMPLE_GIT_HOOKS=1",),
}
HUSKY_INIT = 'init="${XDG_CONFIG_HOME:-$HOME/.config}/husky/init.sh"; if [ -f "$init" ]; then . "$init"; fi'
"""Reads the file in which users of husky load their Node version manager."""


class CommitHook(NamedTuple):
    """A hook, and how to run it.

    Args:
        name: `pre-commit` or `commit-msg`.
        source: the hook's manager or directory, as messages name it.
        command: a shell command for the top of a worktree. `$1` is the file with the commit message.
        programs: if the hook is not installed, the programs of which it needs one.
        scripts: the hook's own files or directories, relative to the checkout.
        definition: the text of its script or configuration, if that can limit it to some branches.
        file: the installed file that leads to `scripts`, or None if the hook is not installed.
    """

    name: str
    source: str
    command: str
    programs: tuple[str, ...] = ()
    scripts: tuple[str, ...] = ()
    definition: str = ""
    file: Path | None = None

    @property
    def title(self) -> str:
        """The hook's name for messages, such as `commit-msg hook (husky)`."""
        return f"{self.name} hook ({self.source})"


def find_hooks(checkout: Checkout, hooks_path: str) -> list[CommitHook]:
    """Return the hooks in the order in which they run. `hooks_path` is git's `core.hooksPath`."""
    if hooks_path == os.devnull:
        return []
    directory = checkout.top / os.path.expanduser(hooks_path or checkout.common_dir / "hooks")  # noqa: PTH111
    # A directory outside the repository has the user's hooks for all projects, so the project's hooks also run.
    is_global = bool(hooks_path) and not path_in_checkout(checkout, directory)
    hooks: list[CommitHook | None] = []
    for name in (PRE_COMMIT, COMMIT_MSG):
        installed = _find_installed(checkout, directory, name)
        if installed:
            hooks.append(installed._replace(file=directory / name))
        if is_global or not installed:
            hooks.append(_find_configured(checkout.top, name))
    return [hook for hook in hooks if hook]


def path_in_checkout(checkout: Checkout, path: Path) -> str:
    """Return where a path leads, relative to the checkout. Return '' if it leads outside."""
    real = Path(os.path.realpath(path))
    for root in (checkout.top, checkout.main):
        if real.is_relative_to(root):
            return str(real.relative_to(root))
    return ""


def read_package_hooks(package_json: str) -> dict[str, object]:
    """Return the sections of a `package.json` that configure hooks."""
    with suppress(ValueError, TypeError, RecursionError):
        package = json.loads(package_json)
        return {key: package[key] for key in PACKAGE_KEYS if key in package}
    return {}


def is_switched_off(hook: CommitHook) -> bool:
    """Return whether a variable such as `SKIP` or `HUSKY` switches a hook off."""
    variables = {f"{name}={value}" for name, value in os.environ.items()}
    skipped = os.environ.get("SKIP", "").replace(",", " ").split()
    return hook.name in skipped or not variables.isdisjoint(OFF_SWITCHES.get(hook.source, ()))


def list_off_switches() -> list[str]:
    """Return this process's variables that switch hooks off, as a shell's assignments."""
    names = {"SKIP"} | {switch.partition("=")[0] for switches in OFF_SWITCHES.values() for switch in switches}
    return [f"{name}={shlex.quote(os.environ[name])}" for name in sorted(names) if os.environ.get(name)]


def _find_installed(checkout: Checkout, directory: Path, name: str) -> CommitHook | None:
    file = directory / name
    if not file.is_file() or not os.access(file, os.X_OK):
        return None
    folder = path_in_checkout(checkout, directory)
    if folder and directory.name == "_":  # husky 9 installs a stub for every hook, also for the unused ones
        return _find_husky_script(checkout.top, str(Path(folder).parent), name)
    if directory.resolve() == (checkout.common_dir / "hooks").resolve():
        source = ".git/hooks"
    else:
        source = folder or str(directory)
    paths = (folder, path_in_checkout(checkout, file))
    scripts = tuple(path for path in paths if path not in {"", "."} and not path.startswith(".git/"))
    program = shlex.quote(f"{source}/{name}")
    definition = _read_settings(directory, name) + _read_settings(checkout.top, *LEFTHOOK_FILES)
    return CommitHook(name, source, f'{program} "$@"', scripts=scripts, definition=definition)


def _find_configured(top: Path, name: str) -> CommitHook | None:
    if husky := _find_husky_script(top, ".husky", name):
        return husky._replace(programs=("husky",))
    return _find_lefthook(top, name) or _find_pre_commit(top, name) or _find_package_hook(top, name)


def _find_husky_script(top: Path, folder: str, name: str) -> CommitHook | None:
    if not (top / folder / name).is_file():
        return None
    # The scripts of husky 5 to 8 read `_/husky.sh`, which a fresh clone lacks.
    helpers = shlex.quote(f"{folder}/_")
    create_helper = f"mkdir -p {helpers}; : >> {helpers}/husky.sh"
    script = shlex.quote(f"{folder}/{name}")
    command = f'{create_helper}; {HUSKY_INIT}; [ "$HUSKY" = 0 ] || sh -e {script} "$@"'
    return CommitHook(name, "husky", command, scripts=(folder,), definition=_read_settings(top / folder, name))


def _find_lefthook(top: Path, name: str) -> CommitHook | None:
    settings = _read_settings(top, *LEFTHOOK_FILES)
    if not re.search(rf'(?m)^(\[*|[ \t]*"){name}\b', settings):  # a section in YAML, TOML or JSON
        return None
    return CommitHook(name, "lefthook", f'lefthook run {name} "$@"', programs=("lefthook",), definition=settings)


def _find_pre_commit(top: Path, name: str) -> CommitHook | None:
    settings = _read_settings(top, ".pre-commit-config.yaml", "prek.toml")
    if not settings:
        return None
    programs = ("prek",) if (top / "prek.toml").exists() else ("pre-commit", "prek")
    search = " || ".join(f"command -v {program}" for program in programs)
    command = f'"$({search})" run'
    if name == COMMIT_MSG:
        if not re.search(r"(?<!-)commit-msg|id: *(commitizen|gitlint)\b", settings):  # these two imply the stage
            return None
        command += ' --hook-stage commit-msg --commit-msg-filename "$1"'
    return CommitHook(name, programs[0], command, programs)


def _find_package_hook(top: Path, name: str) -> CommitHook | None:
    sections = read_package_hooks(_read_settings(top, "package.json"))
    commands = sections.get("simple-git-hooks")
    if isinstance(commands, dict) and isinstance(commands.get(name), str):
        return CommitHook(name, "simple-git-hooks", commands[name], programs=("simple-git-hooks",))
    husky_4_settings = str(sections.get("husky")) + _read_settings(top, ".huskyrc*", "husky.config.*")
    if name in husky_4_settings:
        return CommitHook(name, "husky", f'husky-run {name} "$@"', programs=("husky-run",))
    return None


def _read_settings(top: Path, *patterns: str) -> str:
    """Return the text of all small files that match the patterns."""
    files = [Path(os.path.realpath(file)) for pattern in patterns for file in top.glob(pattern)]
    return os.fsdecode(b"\n".join(read_small(file) or b"" for file in files))
