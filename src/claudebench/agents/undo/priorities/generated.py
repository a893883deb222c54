"""Recognises the output of build tools by its name. Losing it needs neither a question nor an alert."""

from __future__ import annotations

import re

_GENERATED = re.compile(
    rb"/(dist|_?build|out|target|coverage|htmlcov|logs?|tmp|\.cache|[^/]*\.egg-info)/"
    rb"|(\.(log|out|pid|tmp|bak|orig|o|so|class|lock)|-lock\.\w+|-shm|-wal|-journal|/\.coverage|/coverage\.xml)$"
)
# Some of these hold source files in other projects, so they count only if git ignores them.
_TOOL_FOLDER = re.compile(
    rb"/(bin|obj|vendor|deps|Pods|DerivedData|Debug|Release|_site|temp|test-results|playwright-report|storybook-static"
    rb"|(cmake-)?build[-_][^/]*|dist[-_][^/]*|[^/]*[cC]aches?"
    rb"|\.(angular|build|conda|cxx|dart_tool|expo|output|pixi|pnpm-store|stack-work|svelte-kit|terraform|yarn))/"
    rb"|\.(py[co]|a|dylib|dll|exe)$"
)


def is_generated(path: bytes, root: bytes) -> bool:
    """Return whether a path in a checkout is a program's output. A directory's path must end with a slash."""
    return bool(_GENERATED.search(path, len(root)))


def can_be_rebuilt(ignored_path: bytes, root: bytes) -> bool:
    """Return whether a path that git ignores is a program's output, a cache or an installed package."""
    return is_generated(ignored_path, root) or bool(_TOOL_FOLDER.search(ignored_path, len(root)))
