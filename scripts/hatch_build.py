"""The build hook, which names the supported platforms in the tag of the wheel and refuses all others.

With the tag `any`, pip would accept the wheel on Windows and musl, and then fail to compile a dependency. With these
tags it takes the source archive there, and the user reads one sentence.
"""

from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from packaging.tags import parse_tag, sys_tags

TAG = "py3-none-macosx_15_0_universal2.manylinux_2_28_aarch64.manylinux_2_28_x86_64"
UNSUPPORTED = (
    "ClaudeBench does not run on this system: use WSL 2 on Windows, a Debian-based image instead of Alpine, "
    "or any Linux with glibc 2.28+ or macOS 15+, on x86-64 or arm64."
)


class PlatformHook(BuildHookInterface[Any]):
    """Hatchling finds this class by its base."""

    def dependencies(self) -> list[str]:
        """End the build on another platform. Installers call this before they fetch any dependency."""
        if parse_tag(TAG).isdisjoint(sys_tags()):
            raise SystemExit(UNSUPPORTED)
        return []

    def initialize(self, _version: str, build_data: dict[str, Any]) -> None:
        """Set the tag of the wheel."""
        build_data["tag"] = TAG
