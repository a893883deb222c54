"""Makes the user's tools work in the sandbox: read-only installations, settings without credentials, and own caches."""

from __future__ import annotations

import hashlib
import os
import re
import shutil
import site
import sys
import tempfile
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from claudebench.work.programs.sandbox.admission import FileAdmission
from claudebench.work.programs.sandbox.embedded_secrets import copy_without_proxy_login, copy_without_secrets
from claudebench.work.programs.sandbox.git_settings import LOCATION_VARIABLES, GitSettings, copy_git_settings
from claudebench.work.programs.sandbox.installations import SYSTEM_PATH, find_installations
from claudebench.work.programs.sandbox.policy import Mount, SandboxAccess
from claudebench.work.programs.sandbox.registry_settings import SettingsCopy, copy_registry_settings, expand_path

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping


class VersionManager(NamedTuple):
    """A tool that selects an installation when a program starts, so that no link leads there.

    Each version is mounted alone. The folder around it stays private and writable, so the tool can add another.
    """

    variable: str
    default_folder: str
    patterns: str  # separated by spaces

    def find_folder(self, environment: Mapping[str, str]) -> Path:
        """Return the manager's folder, which need not exist."""
        return expand_path(environment.get(self.variable) or self.default_folder, environment)


VERSION_MANAGERS = (
    VersionManager("PYENV_ROOT", "~/.pyenv", "bin libexec plugins pyenv.d version versions/*"),
    VersionManager("UV_PYTHON_INSTALL_DIR", "~/.local/share/uv/python", "*-*"),
    VersionManager("NVM_DIR", "~/.nvm", "nvm.sh nvm-exec alias/default versions/*/*"),
    VersionManager("FNM_DIR", "~/.local/share/fnm", "aliases/* node-versions/v*"),
    VersionManager(
        "VOLTA_HOME", "~/.volta", "layout.* tools/user tools/shared tools/image/*/* tools/inventory/*/*-npm"
    ),
    VersionManager("PNPM_HOME", "~/.local/share/pnpm", "global .tools/*/* store/*/links"),
    VersionManager("RUSTUP_HOME", "~/.rustup", "settings.toml toolchains/*"),
    VersionManager("ASDF_DATA_DIR", "~/.asdf", "asdf.sh plugins/* installs/*/*"),
    VersionManager("MISE_DATA_DIR", "~/.local/share/mise", "plugins/* installs/*/*"),
    VersionManager("SDKMAN_DIR", "~/.sdkman", "candidates/*/*"),
    VersionManager("RBENV_ROOT", "~/.rbenv", "bin libexec plugins rbenv.d version versions/*"),
    VersionManager("GEM_HOME", "~/.gem", "gems specifications extensions ruby"),
)
TOOL_FILES = (
    "~/.tool-versions", "~/.python-version", "~/.config/uv/.python-version", "~/.nvmrc", "~/.cargo/env",
    "~/.config/git/ignore", "~/.config/git/attributes", "~/.config/husky/init.sh", "$JAVA_HOME", "$GOROOT",
    "$DOTNET_ROOT", "$ANDROID_HOME", "$PIP_FIND_LINKS", "$PIP_CONSTRAINT",
)  # fmt: skip
CERTIFICATE_VARIABLE = re.compile(r"\w*(CA_?(BUNDLE|CERTS|INFO|FILE|PATH)|SSL_CERT_(FILE|DIR))|PIP_CERT", re.IGNORECASE)
PNPM_STORE = "pnpm-store"
CACHES = {
    "XDG_CACHE_HOME": "",
    "npm_config_cache": "npm",
    "YARN_GLOBAL_FOLDER": "yarn-global",
    "PNPM_HOME": "pnpm-home",  # has other versions of pnpm
    "pnpm_config_store_dir": PNPM_STORE,
    "BUN_INSTALL_CACHE_DIR": "bun",
    "UV_PYTHON_CACHE_DIR": "uv-python",
    "GOMODCACHE": "go-modules",
    "NUGET_PACKAGES": "nuget",
    "CONDA_PKGS_DIRS": "conda",
}
"""The folders below `~/.cache` for tools that would otherwise download everything again for each task."""
CACHE_VARIABLE = re.compile(
    r"\w*(CACHE(_?(DIR|FOLDER|PATH))?|_config_store_dir)|(COREPACK|PRE_COMMIT|PREK)_HOME|DENO_DIR", re.IGNORECASE
)
"""Variables with which the user has moved a cache."""
PRIVATE_PREFIX = ".local/sandbox"
"""Receives what commands such as `uv tool install` install, because the user's folders on `PATH` are read-only."""
INSTALL_FOLDERS = {
    "UV_TOOL_BIN_DIR": "bin",
    "UV_PYTHON_BIN_DIR": "bin",
    "PIPX_BIN_DIR": "bin",
    "GOBIN": "bin",
    "CARGO_INSTALL_ROOT": "",
}
OWN_PACKAGE = Path(__file__).parents[3]  # outside site-packages after an editable install
SEARCHES_KEPT = 16


class ToolFolders(NamedTuple):
    """The folders of one sandbox.

    Args:
        checkout: the user's checkout, which selects git's conditional includes.
        copies: receives the copies of settings and shims. It belongs to one sandbox, which cannot see it.
        admission: refuses the folders that a repository or a sandbox can write.
    """

    checkout: Path
    copies: Path
    admission: FileAdmission


def find_tool_access(environment: Mapping[str, str], folders: ToolFolders, program: str = "") -> SandboxAccess:
    """Return the mounts and variables with which an environment's tools, ClaudeBench and `program` work there."""
    home = expand_path("~", environment)
    admission = folders.admission
    git = _find_git_settings(environment, folders.checkout, admission)
    copies = [git.file, *copy_registry_settings(environment, admission)]
    copies.append(_set_pnpm_store(copies, environment, home / ".cache" / PNPM_STORE))

    programs = [*map(Path, environment.get("PATH", "").split(":")), *git.hook_folders]
    files = [*_list_tool_files(environment), *(path for copy in copies for path in copy.named_files)]
    installations = _search(_stamp(programs, admission), _stamp(files, admission), home, admission)
    mounts = [*find_installations([Path(program)], home, admission), *_find_own_installation(home), *installations]
    copies[:0] = (*copy_without_proxy_login(), *copy_without_secrets(mounts, environment, admission))
    mounts += [_save(copy, folders.copies) for copy in copies]
    mounts += _copy_shims(environment, installations, folders.copies)

    variables = _point_at_cache(environment, home / ".cache") | _point_at_private_prefix(environment, home)
    if SYSTEM_PATH.fullmatch(environment.get("CARGO_HOME", "")):  # such as /usr/local/cargo, which is read-only
        variables["CARGO_HOME"] = str(home / ".cargo")
    if "GIT_CONFIG_GLOBAL" in environment:
        variables["GIT_CONFIG_GLOBAL"] = str(git.file.path)
    return SandboxAccess(mounts, variables)


def _list_tool_files(environment: Mapping[str, str]) -> Iterator[Path]:
    for manager in VERSION_MANAGERS:
        folder = manager.find_folder(environment)
        if os.access(folder, os.R_OK):
            for pattern in manager.patterns.split():
                yield from folder.glob(pattern)
    for name in TOOL_FILES:
        yield expand_path(name, environment)
    for name, value in environment.items():
        if CERTIFICATE_VARIABLE.fullmatch(name):
            yield from map(Path, value.split(":"))


def _point_at_cache(environment: Mapping[str, str], cache: Path) -> dict[str, str]:
    worktree = environment.get("PWD", os.devnull)
    folders = dict(CACHES)
    for name, value in environment.items():
        is_outside = value.startswith(("/", "~")) and not Path(value).is_relative_to(worktree)
        if is_outside and CACHE_VARIABLE.fullmatch(name) and not os.path.isfile(value):  # noqa: PTH113
            folders.setdefault(name, name.lower())
    return {name: str(cache / folder) for name, folder in folders.items()}


def _point_at_private_prefix(environment: Mapping[str, str], home: Path) -> dict[str, str]:
    prefix = home / PRIVATE_PREFIX
    variables = {name: str(prefix / folder) for name, folder in INSTALL_FOLDERS.items()}
    variables["PATH"] = f"{environment.get('PATH', os.defpath)}:{prefix}/bin"
    # pip falls back to `--user` if its Python is read-only. Packages that the user has there must stay importable.
    if "PYTHONUSERBASE" not in environment and not any(home.glob(".local/lib/python*")):
        variables["PYTHONUSERBASE"] = str(prefix)
    return variables


def _set_pnpm_store(copies: list[SettingsCopy], environment: Mapping[str, str], store: Path) -> SettingsCopy:
    """Return the settings for pnpm before version 11, which would put its store into the worktree, a mount of its own.

    A variable would work too, but npm would warn about it.
    """
    path = expand_path("~/.config/pnpm/rc", environment)
    text = "".join(copy.text for copy in copies if copy.path == path)
    return SettingsCopy(path, f"{text}store-dir={store}\n")


def _copy_shims(environment: Mapping[str, str], installations: list[Mount], copies: Path) -> Iterator[Mount]:
    """Yield a writable copy of each manager's shims. Under pyenv, `pip install` fails unless it can renew them."""
    sources = {mount.target: mount.source for mount in installations}
    for manager in VERSION_MANAGERS:
        shims = manager.find_folder(environment) / "shims"
        if shims in sources:
            copy = copies / f"shims-{manager.variable}"
            with suppress(FileExistsError, shutil.Error):  # an existing copy is hostile, so it is never updated
                shutil.copytree(sources[shims], copy, symlinks=True, ignore=shutil.ignore_patterns(".*"))
            yield Mount(copy, shims, is_writable=True)


class StampedPath(NamedTuple):
    """A path and the time of its last change. As the key of a cached result, it makes a change discard that result."""

    path: Path
    changed_ns: int


def _stamp(paths: Iterable[Path], admission: FileAdmission) -> tuple[StampedPath, ...]:
    stamped = []
    for path in paths:
        if admission.admit(path):
            with suppress(OSError):
                stamped.append(StampedPath(path, path.stat().st_ctime_ns))
    return tuple(stamped)


@lru_cache(SEARCHES_KEPT)
def _search(
    programs: tuple[StampedPath, ...], files: tuple[StampedPath, ...], home: Path, admission: FileAdmission
) -> list[Mount]:
    return find_installations([path for path, _ in programs], home, admission, files=[path for path, _ in files])


@lru_cache(1)
def _find_own_installation(home: Path) -> list[Mount]:
    """Return the code that this process runs. It is trusted wherever it lies, even in the user's checkout."""
    packages = [OWN_PACKAGE, *map(Path, site.getsitepackages())]
    if site.ENABLE_USER_SITE:
        packages.append(Path(site.getusersitepackages()))
    programs = [Path(sys.executable), Path(sys.base_prefix, "bin/python3")]
    return find_installations(programs, home, FileAdmission(), files=packages)


def _find_git_settings(environment: Mapping[str, str], checkout: Path, admission: FileAdmission) -> GitSettings:
    locations = {name: environment[name] for name in LOCATION_VARIABLES if name in environment}
    files = [expand_path(name, locations) for name in ("~/.gitconfig", "~/.config/git/config", "$GIT_CONFIG_GLOBAL")]
    return _read_git_settings(tuple(locations.items()), checkout, admission, _stamp(files, admission))


@lru_cache(SEARCHES_KEPT)
def _read_git_settings(
    locations: tuple[tuple[str, str], ...], checkout: Path, admission: FileAdmission, _files: tuple[StampedPath, ...]
) -> GitSettings:
    """Return the settings. `_files` is only part of the cache key, so that an edited file is read again."""
    return copy_git_settings(dict(locations), checkout, admission)


def _save(copy: SettingsCopy, folder: Path) -> Mount:
    """Write a copy under the hash of its text, so that no running sandbox sees its file change."""
    content = os.fsencode(copy.text)
    path = folder / hashlib.sha256(content).hexdigest()[:32]
    if not path.exists():
        folder.mkdir(0o700, parents=True, exist_ok=True)
        with tempfile.NamedTemporaryFile(dir=folder, delete=False) as file:
            file.write(content)
        Path(file.name).replace(path)
    return Mount(path, copy.path)
