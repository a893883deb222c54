"""What the user can do on this machine when bubblewrap is missing or may not create namespaces."""

from __future__ import annotations

import shutil
from contextlib import suppress
from pathlib import Path

GUIDE = "docs/how-to/sandbox.md"
INSTALL_COMMANDS = ("apt install", "dnf install", "pacman -S", "zypper install", "apk add")
CONTAINER_MARKERS = (".dockerenv", "run/.containerenv", "run/secrets/kubernetes.io")
NAMESPACE_SETTINGS = {"kernel.unprivileged_userns_clone": 1, "user.max_user_namespaces": 15000}
"""Kernel settings that forbid user namespaces when they are 0, each with a value that allows them."""
APPARMOR_PROFILE = "abi <abi/4.0>, profile bwrap {program} flags=(unconfined) {{ userns, }}"
APPARMOR_FILE = "/etc/apparmor.d/bwrap"
LOAD_NETWORK_MODULES = "it needs the kernel's nftables; type: sudo modprobe -a nft_chain_nat nft_nat"


def advise_installation() -> str:
    """Return how to install bubblewrap with this distribution's package manager."""
    for command in INSTALL_COMMANDS:
        if shutil.which(command.split()[0]):
            return f"type: sudo {command} bubblewrap"
    return "install your distribution's package `bubblewrap`"


def advise_on_namespaces(bubblewrap: str, root: Path = Path("/")) -> str:
    """Return how to let the program `bubblewrap` create namespaces."""
    # This comes first, because a container shows the kernel settings of its host and cannot change them.
    if any((root / marker).exists() for marker in CONTAINER_MARKERS):
        return f"this container must allow user namespaces and a new /proc; {GUIDE} has the options"
    for name, value in NAMESPACE_SETTINGS.items():
        if _read_kernel_setting(root, name) == "0":
            return f"user namespaces are switched off; to allow them, type: sudo sysctl {name}={value}"
    if _read_kernel_setting(root, "kernel.apparmor_restrict_unprivileged_userns") == "1":
        profile = APPARMOR_PROFILE.format(program=Path(bubblewrap).resolve())
        return (
            "AppArmor restricts user namespaces. To allow them for bubblewrap, type: "
            f"echo '{profile}' | sudo tee {APPARMOR_FILE} && sudo apparmor_parser --replace {APPARMOR_FILE}"
        )
    return f"allow user namespaces on this machine or in this container ({GUIDE})"


def _read_kernel_setting(root: Path, name: str) -> str:
    with suppress(OSError):
        return root.joinpath("proc/sys", *name.split(".")).read_text().strip()
    return ""
