"""Lends an agent its task's images for one run, and reports those that it cannot get.

The worker can read more than a sandboxed agent, so each text reaches only as far as its least trusted possible author.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from enum import Enum, auto
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from claudebench.base.identity import SANDBOX_ROLE, member_of
from claudebench.client.records.pull_request import is_pull_series
from claudebench.work.forge.api.model import ForgeError
from claudebench.work.forge.issues.records import find_issue
from claudebench.work.model import MissingImage, WorkerMetadata, fit, read_metadata
from claudebench.work.programs.runner import TaskInterrupted
from claudebench.work.progress import ProgressKind
from claudebench.work.runner.images.references import find_images, is_url
from claudebench.work.runner.images.sources import (
    ImageUnavailable,
    download,
    download_attachment,
    identify_image,
    read_local,
)
from claudebench.work.worktrees.personal_instructions import lend_file

if TYPE_CHECKING:
    from claudebench.client.generated.types import Task
    from claudebench.client.records.issue import IssueRecord
    from claudebench.work.runner.attempt import CodingAttempt
    from claudebench.work.worktrees.directory import WorktreeDirectory

IMAGES_MAX = 10
REFERENCES_MAX = 200
TIMEOUT_S = 30
SHOWN_BYTES_MAX = 200  # of a source, and of a reason
LENT = (
    "Look at the task's images. These copies are never committed; to use one in the project, copy it under a new name:"
)
MISSING = "You did not get these images. Do not guess what they show; if you need one, report a question:"


class ImageReach(Enum):
    """From where a text's images may come. Each includes the one before it."""

    NOWHERE = auto()  # a sandboxed agent wrote it, and a URL could carry data out of its sandbox
    WEB = auto()
    CHECKOUT = auto()  # the user or one of their agents wrote it; the server does not record which
    MACHINE = auto()


class NamedImage(NamedTuple):
    """An image that a text names. If it is not `is_certain`, it may be a file that does not exist yet."""

    source: str
    reach: ImageReach
    is_certain: bool


class ImageLender:
    """The images for one run of an agent. `task` is the task as it is now."""

    def __init__(self, attempt: CodingAttempt, files: WorktreeDirectory, task: Task) -> None:
        self._attempt = attempt
        self._files = files
        self._task = task
        self._member = member_of(attempt.job.task.assigned_to or "")

    async def lend(self) -> str:
        """Put the images into the worktree, and return the prompt's section about them, or ''."""
        images = await self._list_images()
        issue = await find_issue(self._attempt.programs.server, self._task.id) if images else None
        wanted = [image for image in images if image.is_certain or (not issue and self._is_only_in_checkout(image))]
        results = await asyncio.gather(
            *(self._lend_image(number, image, issue) for number, image in enumerate(wanted[:IMAGES_MAX], 1))
        )
        lent = [result for result in results if isinstance(result, str)]
        missing = [result for result in results if isinstance(result, MissingImage)]
        if wanted[IMAGES_MAX:]:
            missing.append(MissingImage("all further images", f"an agent gets at most {IMAGES_MAX}"))
        await self._report(missing)
        sections = ((LENT, lent), (MISSING, missing))
        return "\n".join("\n- ".join([heading, *map(str, items)]) for heading, items in sections if items)

    async def _list_images(self) -> list[NamedImage]:
        """Return the images of the instructions, newest first. The task's images and its parent's follow."""
        task = self._task
        # With a pull request, instructions also come from the forge.
        is_personal = (task.member or "") == self._member and not is_pull_series(self._attempt.change.series)
        reach = ImageReach.MACHINE if is_personal else ImageReach.WEB
        texts = [(comment.text, reach) for comment in reversed(task.comments or []) if comment.is_instruction]
        owners = [task]
        if task.parent_id:
            with suppress(TaskInterrupted):  # it was deleted
                owners.append(await self._attempt.programs.server.task.get(task.parent_id))
        texts += [(f"{owner.text}\n{owner.description or ''}", self._reach_of(owner)) for owner in owners]

        images: dict[str, NamedImage] = {}
        for text, reach in texts:
            found = await asyncio.to_thread(find_images, text)
            for source, is_certain in found.items():
                if source not in images or reach.value > images[source].reach.value:
                    images[source] = NamedImage(source, reach, is_certain)
        return list(islice(images.values(), REFERENCES_MAX))

    def _reach_of(self, task: Task) -> ImageReach:
        if SANDBOX_ROLE in task.requires:
            return ImageReach.NOWHERE
        if task.parent_id or (task.member or "") != self._member:
            return ImageReach.WEB
        return ImageReach.CHECKOUT if self._files.sandbox else ImageReach.MACHINE

    def _is_only_in_checkout(self, image: NamedImage) -> bool:
        """Return whether a relative path is a file that the user has not committed."""
        if image.reach in {ImageReach.NOWHERE, ImageReach.WEB}:  # its author must not learn which files exist
            return False
        files = self._files
        path = Path(files.record.state.folder, image.source)
        return os.path.lexists(files.checkout.top / path) and not os.path.lexists(files.path / path)

    async def _lend_image(self, number: int, image: NamedImage, issue: IssueRecord | None) -> str | MissingImage:
        """Return the prompt's line about the copy, or why there is none."""
        shown = self._shorten(image.source)
        try:
            async with asyncio.timeout(TIMEOUT_S):
                content = await self._read(image, issue)
            path = lend_file(self._files, f"image-{number}.{identify_image(content)}", content)
        except (ImageUnavailable, ForgeError) as error:
            return MissingImage(shown, self._shorten(str(error)))
        except TimeoutError:
            return MissingImage(shown, f"it did not arrive within {TIMEOUT_S} s")
        except ValueError:
            return MissingImage(shown, "its address is not valid")
        return f"{path} is {shown}" if path else MissingImage(shown, "the worktree has no place for it")

    async def _read(self, image: NamedImage, issue: IssueRecord | None) -> bytes:
        if image.reach is ImageReach.NOWHERE:
            raise ImageUnavailable("only an agent has named it; send it in a message to the task")
        if issue:
            return await download_attachment(image.source, issue.url, self._attempt.repository.git)
        if is_url(image.source):
            return await download(image.source)
        if image.reach is ImageReach.WEB:
            raise ImageUnavailable("the text that names it may not read the worker's files")
        may_leave = image.reach is ImageReach.MACHINE
        return await asyncio.to_thread(read_local, image.source, self._files, may_leave_checkout=may_leave)

    def _shorten(self, text: str) -> str:
        return fit(self._attempt.job.mask(text), SHOWN_BYTES_MAX)

    async def _report(self, missing: list[MissingImage]) -> None:
        attempt = self._attempt
        known = read_metadata(self._task).missing_images or []
        for image in missing:
            if image not in known:
                attempt.report_and_log(ProgressKind.NO_IMAGE, str(image))
        if missing != known and (self._task.member or "") == self._member:  # a colleague's task has only the log
            await attempt.save_metadata(WorkerMetadata(missing_images=missing))
