"""Distinguishes local disks from network drives, which can hang, and on which other machines can write unnoticed."""

from __future__ import annotations

from pathlib import Path

LOCAL = frozenset({b"ext4", b"xfs", b"btrfs", b"zfs", b"f2fs", b"bcachefs", b"tmpfs", b"overlay"})


def is_on_local_disk(path: bytes) -> bool:
    """Return whether a path without symbolic links is known to be on a local file system. Only Linux reports that."""
    try:
        mounts = Path("/proc/self/mounts").read_bytes()
    except OSError:
        return False
    type_by_mount = {}
    for line in mounts.splitlines():
        _device, escaped_mount, file_system, *_ = line.split()
        mount = escaped_mount.replace(rb"\040", b" ").rstrip(b"/")
        type_by_mount[mount] = file_system
    innermost_mount = max((mount for mount in type_by_mount if (path + b"/").startswith(mount + b"/")), default=b"")
    return type_by_mount.get(innermost_mount) in LOCAL
