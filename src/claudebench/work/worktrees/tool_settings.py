"""The variables that make package managers and build tools keep each worktree's files separate.

Download caches and caches that are keyed by content, such as Go's, stay shared.
"""

from __future__ import annotations

import re
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from claudebench.work.worktrees.checkout import Checkout

OWN_PACKAGES = {
    "UV_LINK_MODE": "clone" if sys.platform == "darwin" else "copy",  # on ext4, `clone` falls back to hard links
    "POETRY_VIRTUALENVS_IN_PROJECT": "true",
    "PIPENV_VENV_IN_PROJECT": "1",
    "PDM_VENV_IN_PROJECT": "1",
    "CONDA_ALWAYS_COPY": "true",
    "MAMBA_ALWAYS_COPY": "true",
}
PNPM_SETTINGS = {"package_import_method": "clone-or-copy", "enable_global_virtual_store": "false"}
DEFAULT_IS_PRIVATE = (
    "CARGO_TARGET_DIR", "CARGO_BUILD_TARGET_DIR", "CARGO_BUILD_BUILD_DIR", "PYTHONPYCACHEPREFIX", "TOX_WORK_DIR",
    "MYPY_CACHE_DIR", "RUFF_CACHE_DIR", "COVERAGE_FILE", "HYPOTHESIS_STORAGE_DIRECTORY", "CONDA_PREFIX", "PDM_PYTHON",
    "PIP_TARGET", "PIP_PREFIX", "PIP_PYTHON", "COMPOSER_VENDOR_DIR", "MIX_BUILD_ROOT", "MIX_BUILD_PATH",
    "MIX_DEPS_PATH", "ZIG_LOCAL_CACHE_DIR", "BUNDLE_APP_CONFIG",
)  # fmt: skip
"""Variables that are removed if they lead out of the worktree. Their tools then write into the project."""
DEFAULT_IS_SHARED = ("BUNDLE_PATH", "GOBIN")
"""Variables that get a private folder instead, because their tools would fall back to another shared one."""
CARGO_FOLDERS = {"target-dir": "CARGO_TARGET_DIR", "build-dir": "CARGO_BUILD_BUILD_DIR"}


def isolate_tools(inherited: Mapping[str, str], checkout: Checkout, worktree: Path, tools_dir: Path) -> dict[str, str]:
    """Return an environment in which tools install and build only in a worktree, or in its private `tools_dir`."""
    variables = {**inherited, **OWN_PACKAGES, "HATCH_DATA_DIR": str(tools_dir / "hatch")}
    for name in DEFAULT_IS_PRIVATE:
        if _leads_out(variables.get(name, ""), worktree):
            del variables[name]
    for name in DEFAULT_IS_SHARED:
        if _leads_out(variables.get(name, ""), worktree):
            variables[name] = str(tools_dir / name.lower())
    if variables.get("GOBIN") != inherited.get("GOBIN"):
        variables["PATH"] = f"{variables['GOBIN']}:{variables.get('PATH', '')}"
    return _cargo_settings(variables, checkout, worktree) | variables | _node_settings(variables, checkout)


def _leads_out(value: str, worktree: Path) -> bool:
    return value.startswith(("/", "~", "..")) and not Path(value).is_relative_to(worktree)


def _cargo_settings(variables: Mapping[str, str], checkout: Checkout, worktree: Path) -> dict[str, str]:
    """Return the variables that override a shared build folder in Cargo's configuration."""
    home = Path(variables.get("CARGO_HOME") or Path.home() / ".cargo")
    folders = [home, *(parent / ".cargo" for parent in worktree.parents)]
    outer_config = _read_all(folder / name for folder in folders for name in ("config.toml", "config"))
    project_config = _read_all([checkout.top / ".cargo/config.toml"])
    settings = {}
    for key, variable in CARGO_FOLDERS.items():
        if key in outer_config or re.search(rf"""{key} *= *["'](/|\.\.)""", project_config):
            settings[variable] = str(worktree / "target")
    return settings


def _node_settings(variables: Mapping[str, str], checkout: Checkout) -> dict[str, str]:
    """Return only the settings that a project needs, because npm warns about unknown ones, and Yarn 2 refuses them."""
    settings = {}
    for key, value in PNPM_SETTINGS.items():
        settings[f"pnpm_config_{key}"] = value
        if checkout.uses_pnpm:
            settings[f"npm_config_{key}"] = value  # before pnpm 11
    yarn_config = _read_all(folder / ".yarnrc.yml" for folder in (checkout.top, Path.home()))
    if "hardlinks-global" in yarn_config + variables.get("YARN_NM_MODE", ""):
        settings["YARN_NM_MODE"] = "hardlinks-local"
    return settings


def _read_all(paths: Iterable[Path]) -> str:
    texts = []
    for path in paths:
        with suppress(OSError):
            if path.is_file():
                texts.append(path.read_text(errors="replace"))
    return "\n".join(texts)
