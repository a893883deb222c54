"""The data directory for programs that must start quickly, and so do not read the settings."""

import os
import sys


def default_data_dir() -> str:
    """Return `CLAUDEBENCH_DATA_DIR`, or else the `claudebench` folder in the user's standard data directory."""
    folder = os.environ.get("CLAUDEBENCH_DATA_DIR")
    if not folder:
        platform_default = "~/Library/Application Support" if sys.platform == "darwin" else "~/.local/share"
        data_home = os.environ.get("XDG_DATA_HOME") or platform_default
        folder = f"{data_home}/claudebench"
    return os.path.expanduser(folder)  # noqa: PTH111 - pathlib is slow to import
