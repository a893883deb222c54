"""`/review/diff`: the files of the open change, as a fragment of the page Review."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

from claudebench.errors import NotFound
from claudebench.server.dashboard.page import PageContent
from claudebench.server.dashboard.pages.review.diff_lines import render_hunks
from claudebench.server.dashboard.pages.review.entries import (
    read_entry,
    read_revision,
    requested_revision,
    requested_workspace,
)
from claudebench.server.dashboard.rendering import render_fragment
from claudebench.work.review.diff.highlighting import highlight
from claudebench.work.review.diff.interdiff import interdiff
from claudebench.work.review.diff.parser import parse_diff
from claudebench.work.review.items import MASKED

if TYPE_CHECKING:
    from markupsafe import Markup

    from claudebench.client.records.change import CodeChange, FileChange
    from claudebench.server.dashboard.page import PageRequest
    from claudebench.work.review.diff.model import PatchFile

LINES_MAX = 30_000
FILES_MAX = 1_000
COLOURED_AT_ONCE_MAX = 1_000  # lines; a longer diff appears plain, and the browser then requests its colours
VIEWS_CACHED = 8
# Hooks wait for the event loop, so diffs are rendered in threads. One may be waiting for the lexers.
_THREADS = ThreadPoolExecutor(2, "diffs")


class StoredDiff(NamedTuple):
    """A revision's diff, with the first of its `file_count` files."""

    text: str
    is_cut: bool
    files: tuple[FileChange, ...]
    file_count: int


@dataclass(frozen=True, slots=True, kw_only=True)
class DiffViewRequest:
    """All that a view depends on, and so its key in the cache.

    Args:
        since: the number of the revision that the user knows, or 0. `earlier` is its diff, if that is still kept.
        is_whole: whether the user wants the whole change instead of the difference from that revision.
    """

    name: str
    diff: StoredDiff
    since: int
    earlier: StoredDiff | None
    is_whole: bool
    is_split: bool
    needs_colours: bool


class FileView(NamedTuple):
    """A file as the page shows it. `digest` is from the whole change, so both views share a viewed mark."""

    patch: PatchFile
    digest: str
    is_generated: bool
    lines: Markup


async def read_diff(page: PageRequest) -> PageContent:
    """Return `/review/diff?id=&revision=&digest=&since=&since_digest=&whole=&layout=&colours=`.

    Raises:
        NotFound: the server no longer has the revision with this digest.
    """
    entry = await read_entry(page, requested_workspace(page), page.query.get("id", ""))
    revision = requested_revision(page, "revision")
    details = await read_revision(page, entry, revision, page.query.get("digest", ""), diff=True)
    if not details:
        raise NotFound(f"this diff of {entry.item.id} is no longer kept; reload the page")
    since = requested_revision(page, "since")
    earlier = await read_revision(page, entry, since, page.query.get("since_digest", ""), diff=True) if since else None
    request = DiffViewRequest(
        name=entry.item.id,
        diff=_stored_diff(details),
        since=since,
        earlier=_stored_diff(earlier) if earlier else None,
        is_whole="whole" in page.query,
        is_split=page.query.get("layout") == "split",
        needs_colours="colours" in page.query,
    )
    view = await asyncio.wrap_future(_THREADS.submit(_render_view, request))
    return PageContent("review/fragment.html", "Diff", {"view": view})


def _stored_diff(details: CodeChange) -> StoredDiff:
    return StoredDiff(details.diff, details.is_diff_cut, tuple(details.files), details.file_count)


def _parse(diff: StoredDiff) -> tuple[list[PatchFile], bool]:
    """Return as many files and lines as a browser can show, and whether the change has more."""
    text = "\n".join(diff.text.split("\n", LINES_MAX)[:LINES_MAX])
    is_cut = diff.is_cut or len(text) < len(diff.text)
    files = parse_diff(text, is_cut=is_cut)
    if len(files) > FILES_MAX:
        files[FILES_MAX - 1].is_cut = True
        is_cut = True
    return files[:FILES_MAX], is_cut


@lru_cache(maxsize=VIEWS_CACHED)
def _render_view(request: DiffViewRequest) -> Markup:
    whole, is_cut = _parse(request.diff)
    patches = whole
    if request.earlier and not request.is_whole:
        earlier, _ = _parse(request.earlier)
        patches = interdiff(earlier, whole)
    generated = {file.path for file in request.diff.files if file.is_generated}
    patches = sorted(patches, key=lambda patch: patch.path in generated)

    line_count = sum(len(hunk.lines) for patch in patches for hunk in patch.hunks)
    has_colours = request.needs_colours or line_count <= COLOURED_AT_ONCE_MAX
    spans = highlight(patches) if has_colours else None
    digests = {(patch.commit_index, patch.path): patch.digest for patch in whole}
    files = []
    for index, patch in enumerate(patches):
        digest = digests.get((patch.commit_index, patch.path)) or patch.digest
        # Half of a new or deleted file's split view would be empty.
        is_split = request.is_split and patch.status not in {"added", "deleted"}
        lines = render_hunks(patch.hunks, spans[index] if spans else None, is_split=is_split)
        files.append(FileView(patch, digest, patch.path in generated, lines))

    paths = {path for patch in whole for path in (patch.path, patch.old_path)}
    missing = [file for file in request.diff.files if file.path not in paths]
    return render_fragment(
        "review/diff.html",
        request=request,
        files=files,
        is_cut=is_cut,
        missing=missing,
        missing_count=max(len(missing), request.diff.file_count - len(paths)),
        has_colours=has_colours,
        is_masked=bool(MASKED.search(request.diff.text)),
    )
