"""The data directory for programs that must start quickly, and so do not read the settings."""

import os
import sys


def default_data_dir() -> str:
    """Return the directory that the environment names, else that of the system."""
    shared = "~/Library/Application Support" if sys.platform == "darwin" else "~/.local/share"
    folder = os.environ.get("CLAUDEBENCH_DATA_DIR") or f"{os.environ.get('XDG_DATA_HOME') or shared}/claudebench"
    return os.path.expanduser(folder)  # noqa: PTH111 - pathlib is slow to import
