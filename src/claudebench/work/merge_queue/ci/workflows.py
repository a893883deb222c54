"""Finds a commit's CI files, and lists the steps of its GitHub and Gitea workflows. It interprets no step.

The files are hostile. One that is damaged or exceeds a limit is treated like the file of another CI system.
"""

from __future__ import annotations

import asyncio
import hashlib
import re
from collections import Counter
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from claudebench.work.git.diffs import read_blobs

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.work.git.command import Git

WORKFLOW_FOLDERS = (".github/workflows", ".gitea/workflows", ".forgejo/workflows")
OTHER_CI = (
    ".gitlab-ci.yml", ".circleci/config.yml", ".travis.yml", "azure-pipelines.yml", "bitbucket-pipelines.yml",
    "Jenkinsfile", ".drone.yml", ".cirrus.yml", ".woodpecker.yml", ".woodpecker.yaml", ".woodpecker", ".buildkite",
    ".builds", ".semaphore",
)  # fmt: skip
CHANGE_EVENTS = frozenset({"push", "pull_request", "pull_request_target", "merge_group", "workflow_call"})
"""The events with which a workflow can run for a change. A schedule or a release is none."""
PREPARING_ACTION = re.compile(r"actions/(checkout|cache|setup-|upload-|download-)")
"""GitHub's own actions, which check nothing."""
ACTION_VERSION = re.compile(rb"(?m)^([ -]*uses: [^@\n]*)@.*")
FILES_MAX = 60
FILE_BYTES_MAX = 100_000
PARSED_BYTES_MAX = 300_000  # of all workflows together
LISTING_BYTES_MAX = 100_000
STEPS_MAX = 300  # of all workflows together
NAME_CHARACTERS_MAX = 80


class _Workflow(msgspec.Struct):
    jobs: dict[str, Any]
    on: Any = "push"


class _WorkflowJob(msgspec.Struct):
    steps: list[Any] = []


class _WorkflowStep(msgspec.Struct):
    name: str = ""
    run: str = ""
    uses: str = ""


class CiStep(NamedTuple):
    """A step of a workflow, or a job that calls another workflow.

    Args:
        text: its script, or its action's name.
        repetition: how many earlier steps of its job have the same text, for example for other folders.
    """

    path: str
    job: str
    name: str
    text: str
    repetition: int

    @property
    def key(self) -> str:
        """Identifies the step until its text or its place changes."""
        return hashlib.sha256(ascii((self.path, self.job, self.text, self.repetition)).encode()).hexdigest()[:16]


class CiDefinition(NamedTuple):
    """The CI files of a commit that can run for a change.

    Args:
        workflows: the paths of the files from which `steps` were read.
        other_files: the paths of the files whose steps are unknown.
        digest: changes with any of these files, but not with the version of an action.
    """

    workflows: list[str]
    steps: list[CiStep]
    other_files: list[str]
    digest: str

    @property
    def files(self) -> list[str]:
        """The paths of all files. It is empty if the project has no CI."""
        return self.workflows + self.other_files


NO_CI = CiDefinition(workflows=[], steps=[], other_files=[], digest="")


class CiReader:
    """Reads the CI of a repository's commits. It parses the files again only if they have changed."""

    def __init__(self, git: Git) -> None:
        self._git = git
        self._latest: tuple[str, CiDefinition] | None = None  # a listing of the files, and their definition

    async def read(self, commit: str) -> CiDefinition:
        """Return the CI of a commit."""
        places = (*WORKFLOW_FOLDERS, *OTHER_CI)
        listing = await self._git.run("ls-tree", "-r", "-z", commit, "--", *places, bytes_max=LISTING_BYTES_MAX)
        if self._latest and self._latest[0] == listing:
            return self._latest[1]
        blob_ids = _select_files(listing)
        blobs = await read_blobs(self._git, list(blob_ids.values())[:FILES_MAX], FILE_BYTES_MAX)
        contents = {path: blobs.get(blob_id) for path, blob_id in blob_ids.items()}
        definition = await asyncio.to_thread(_define, contents)
        self._latest = (listing, definition)
        return definition


def to_label(text: str) -> str:
    """Return the start of a hostile text as one printable line."""
    line = " ".join(text[: 10 * NAME_CHARACTERS_MAX].split())
    line = "".join(character if character.isprintable() else "?" for character in line)
    return line if len(line) <= NAME_CHARACTERS_MAX else f"{line[: NAME_CHARACTERS_MAX - 3]}..."


def _select_files(listing: str) -> dict[str, str]:
    """Return the blob id of each CI file, by its path."""
    blob_ids = {}
    for entry in listing.split("\0")[:-1]:
        fields, _, path = entry.partition("\t")
        is_workflow = path.rpartition("/")[0] in WORKFLOW_FOLDERS and path.endswith((".yml", ".yaml"))
        if is_workflow or not path.startswith(WORKFLOW_FOLDERS):
            blob_ids[path] = fields.split()[-1]
    return blob_ids


def _define(contents: dict[str, bytes | None]) -> CiDefinition:
    workflows = []
    steps: list[CiStep] = []
    other_files = []
    digest = hashlib.sha256()
    bytes_left = PARSED_BYTES_MAX
    for path, content in contents.items():
        name = to_label(path)
        found = None
        if content and path.startswith(WORKFLOW_FOLDERS) and len(content) <= bytes_left:
            bytes_left -= len(content)
            found = _list_steps(name, content)
        if found is None or len(steps) + len(found) > STEPS_MAX:
            other_files.append(name)
        elif found:
            workflows.append(name)
            steps += found
        else:
            continue
        digest.update(ACTION_VERSION.sub(rb"\1", content or b""))
    return CiDefinition(workflows, steps, other_files, digest.hexdigest()[:32])


def _list_steps(path: str, content: bytes) -> list[CiStep] | None:
    """Return the steps that can run for a change, or None if the workflow cannot be read."""
    import yaml  # noqa: PLC0415 - slow to import

    try:
        # This loader builds only strings, lists and dictionaries. So the key `on` does not become True.
        document = yaml.load(content, yaml.BaseLoader)  # noqa: S506
        if not document:
            return []
        workflow = msgspec.convert(document, _Workflow)
        return list(_read_steps(path, workflow)) if _runs_for_changes(workflow.on) else []
    except (yaml.YAMLError, RecursionError, ValueError, OverflowError):
        return None


def _read_steps(path: str, workflow: _Workflow) -> Iterator[CiStep]:
    """Yield a workflow's steps. Each is validated separately, because YAML's aliases can repeat a list in every job."""
    count = 0
    for job_name, job in workflow.jobs.items():
        seen: Counter[str] = Counter()
        for entry in msgspec.convert(job, _WorkflowJob).steps or [job]:
            count += 1
            if count > STEPS_MAX:
                raise ValueError("too many steps")
            step = msgspec.convert(entry, _WorkflowStep)
            action = step.uses.partition("@")[0]
            text = step.run.strip() or action
            if not text:
                raise ValueError("a step runs nothing")
            if not PREPARING_ACTION.match(action):
                yield CiStep(path, to_label(job_name), to_label(step.name or text), text, seen[text])
                seen[text] += 1


def _runs_for_changes(trigger: Any) -> bool:
    events = [trigger] if isinstance(trigger, str) else trigger
    names = {event for event in events if isinstance(event, str)}
    push = trigger.get("push") if isinstance(trigger, dict) else None
    if isinstance(push, dict) and "tags" in push and push.keys().isdisjoint({"branches", "branches-ignore"}):
        names.remove("push")
    return not CHANGE_EVENTS.isdisjoint(names)
