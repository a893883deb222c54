"""Finds the secrets and huge files that a commit adds.

Each changed file is searched as a whole. A secret is new unless the same file had it before, or the target has it
anywhere. A change without a secret costs two git processes.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from claudebench.base.machine.forge_tokens import read_withheld
from claudebench.base.machine.project import SandboxSettings, load_sandbox_settings
from claudebench.client.records.change import FINDING_TEXT_MAX, FINDINGS_MAX, ScreeningFinding
from claudebench.errors import SettingsError
from claudebench.work.merge_queue.screening.blobs import BlobSearch
from claudebench.work.merge_queue.screening.included_values import read_included_values
from claudebench.work.merge_queue.screening.matching import SecretMatcher
from claudebench.work.model import fit
from claudebench.work.worktrees.included_files import list_included

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from claudebench.work.merge_queue.screening.matching import SecretMatch
    from claudebench.work.worktrees.checkout import Checkout

T = TypeVar("T")
FILE_MIB_MAX = 10
FILE_BYTES_MAX = FILE_MIB_MAX << 20
LOOKUPS_MAX = 1_000  # values that are looked up in the target; further ones count as new
LOOKUP_BYTES_MAX = 1 << 20
TOKEN_LENGTH_MIN = 20  # a shorter one is a placeholder
MESSAGE = "the commit message"
MODES_WITHOUT_BLOB = ("000000", "160000")  # an absent file, and a submodule
GREP = ("grep", "--fixed-strings", "--text", "--only-matching", "-h", "--no-color", "--no-line-number", "--no-column")


class ChangedBlob(NamedTuple):
    """A changed file or link. A blob is '' on the side where the file does not exist."""

    old_path: str
    path: str
    old_blob: str
    blob: str


class LocatedSecret(NamedTuple):
    """A secret and where it is. `place` and `line` are as in `ScreeningFinding`."""

    place: str
    line: int
    match: SecretMatch


class ChangeScreener:
    """Screens the commits of one repository, and masks texts about them."""

    def __init__(self, checkout: Checkout, target_ref: str) -> None:
        self._checkout = checkout
        self._git = checkout.git
        self._target_ref = target_ref
        self._values: dict[bytes, str] = {}
        self._matcher = SecretMatcher({})
        self._loading = asyncio.Lock()
        self.is_loaded = False

    async def load_values(self) -> None:
        """Read the secrets of the included files. Earlier values are kept, as a worktree may have them."""
        async with self._loading:
            settings = SandboxSettings()
            with suppress(SettingsError):  # the user is editing the file
                settings = load_sandbox_settings(self._checkout.main)  # it can have gained a file since the start
            paths = await list_included(settings, self._checkout)
            values = self._values | await asyncio.to_thread(self._read_values, paths)
            if values != self._values:
                public = await self._find_in_target(values)
                self._matcher = SecretMatcher({value: kind for value, kind in values.items() if value not in public})
                self._values = values
            self.is_loaded = True

    def _read_values(self, paths: list[str]) -> dict[bytes, str]:
        values = read_included_values(self._checkout.top, [path for path in paths if not self._checkout.is_cache(path)])
        for name, token in read_withheld().items():  # Gitea's tokens look like commit ids
            if len(token.strip()) >= TOKEN_LENGTH_MIN:
                values[os.fsencode(token.strip())] = f"the value of {name}"
        return values

    def mask(self, value: T) -> T:
        """Return a copy of a text, list or struct with `***` in place of each secret."""
        return self._matcher.mask(value)

    async def screen(
        self, base: str, commit: str, message: str, allowed: Iterable[ScreeningFinding] = ()
    ) -> list[ScreeningFinding]:
        """Return the findings in a message and in the difference between two commits, except the allowed ones."""
        files = await self._list_changes(base, commit)
        secrets = await asyncio.to_thread(self._search_message_and_names, message, files)
        async with self._git.start("cat-file", "--batch-command") as cat_file:
            blobs = BlobSearch(self._git, cat_file, self._matcher)
            size_findings, in_files = await self._search_files(blobs, files)
            secrets = await self._without_known([*secrets, *in_files], blobs, files)
        findings = await asyncio.to_thread(self._describe_secrets, secrets)
        fingerprints = {finding.fingerprint for finding in allowed}
        return [finding for finding in _limit([*findings, *size_findings]) if finding.fingerprint not in fingerprints]

    async def find_ci_changes(
        self, base: str, commit: str, is_ci_file: Callable[[str], bool], allowed: Iterable[ScreeningFinding]
    ) -> list[ScreeningFinding]:
        """Return a finding for each changed CI file, unless the user has allowed exactly its mode and content."""
        findings = [
            self._describe(entry.path, 0, "a change to your CI", f"{entry.mode} {entry.object}")
            for entry in await self._git.changed_entries(base, commit, "--ignore-submodules=none")
            if is_ci_file(entry.path)
        ]
        fingerprints = {finding.fingerprint for finding in allowed}
        return [finding for finding in _limit(findings) if finding.fingerprint not in fingerprints]

    async def _list_changes(self, base: str, commit: str) -> list[ChangedBlob]:
        return [
            ChangedBlob(
                old_path="" if entry.status == "A" else entry.old_path,
                path=entry.path,
                old_blob="" if entry.old_mode in MODES_WITHOUT_BLOB else entry.old_object,
                blob="" if entry.mode in MODES_WITHOUT_BLOB else entry.object,
            )
            for entry in await self._git.changed_entries(base, commit, "--find-renames", "-l100")
        ]

    def _search_message_and_names(self, message: str, files: Sequence[ChangedBlob]) -> list[LocatedSecret]:
        secrets = [LocatedSecret(MESSAGE, 0, match) for match in self._matcher.find(os.fsencode(message))]
        for file in files:
            for match in self._matcher.find(os.fsencode(file.path)):
                if not all(part in os.fsencode(file.old_path) for part in match.parts):
                    secrets.append(LocatedSecret(f"the name of {file.path}", 0, match))  # noqa: PERF401
        return secrets

    async def _search_files(
        self, blobs: BlobSearch, files: Sequence[ChangedBlob]
    ) -> tuple[list[ScreeningFinding], list[LocatedSecret]]:
        """Return the findings about the files' sizes, and all their secrets."""
        findings = []
        secrets = []
        for file in files:
            if file.blob in {"", file.old_blob}:
                continue
            report = await blobs.search(file.blob)
            secrets += [LocatedSecret(file.path, line, match) for line, match in report.secrets.values()]
            if not report.is_complete:
                findings.append(self._describe(file.path, 0, "too much content to search for secrets", file.blob))
            if report.size > FILE_BYTES_MAX:
                was_huge = file.old_blob and await blobs.size_of(file.old_blob) > FILE_BYTES_MAX
                if not was_huge:
                    kind = f"{report.size / (1 << 20):.1f} MiB (the limit is {FILE_MIB_MAX} MiB)"
                    findings.append(self._describe(file.path, 0, kind, file.blob))
        return findings, secrets

    async def _without_known(
        self, secrets: list[LocatedSecret], blobs: BlobSearch, files: Sequence[ChangedBlob]
    ) -> list[LocatedSecret]:
        """Leave out the secrets that the same file had before, or that the target has."""
        old_blobs = {file.path: file.old_blob for file in files if file.old_blob}
        edited = old_blobs.keys() & {secret.place for secret in secrets}
        former = {path: (await blobs.search(old_blobs[path])).secrets for path in sorted(edited)}
        added = [secret for secret in secrets if secret.match.parts not in former.get(secret.place, ())]
        public = await self._find_in_target(part for secret in added for part in secret.match.parts)
        return [secret for secret in added if not public.issuperset(secret.match.parts)]

    async def _find_in_target(self, values: Iterable[bytes]) -> set[bytes]:
        """Return the values that any file of the target contains."""
        wanted = [value for value in dict.fromkeys(values) if b"\n" not in value][:LOOKUPS_MAX]
        if not wanted:
            return set()
        patterns = b"\n".join(wanted)  # on stdin, because other users can read a process's arguments
        output = await self._git.run(
            *GREP, "-f", "-", self._target_ref, "--", stdin=patterns, env={"LC_ALL": "C"}, bytes_max=LOOKUP_BYTES_MAX
        )
        found = b"\n".join(set(os.fsencode(output).split(b"\n")))
        return {value for value in wanted if value in found}

    def _describe_secrets(self, secrets: Sequence[LocatedSecret]) -> list[ScreeningFinding]:
        findings: dict[str, ScreeningFinding] = {}
        reported: set[tuple[str, bytes]] = set()
        for place, line, match in secrets:
            parts = {(place, part) for part in match.parts}
            if parts <= reported:  # an included value can also have a known format
                continue
            reported |= parts
            content = str(match.number) if match.number else b"".join(match.parts).hex()
            finding = self._describe(place, line, match.kind, content)
            findings.setdefault(finding.fingerprint, finding)
        return list(findings.values())

    def _describe(self, place: str, line: int, kind: str, content: str) -> ScreeningFinding:
        """Return a finding. Its fingerprint omits the line, so that an edit above it does not make it a new one."""
        place = self.mask(place)
        return ScreeningFinding(
            fingerprint=_fingerprint(place, kind, content),
            place=fit(place.replace("\n", " "), FINDING_TEXT_MAX, keep_end=True),
            line=line,
            kind=fit(kind, FINDING_TEXT_MAX),
        )


def _limit(findings: list[ScreeningFinding]) -> list[ScreeningFinding]:
    """Return at most `FINDINGS_MAX` findings. If there are more, the last one stands for exactly the rest."""
    if len(findings) <= FINDINGS_MAX:
        return findings
    # The user allows the rest unseen, so one file's test tokens must not hide another kind or file.
    first_of_kind = {finding.kind: finding for finding in reversed(findings)}
    first_in_place = {finding.place: finding for finding in reversed(findings)}
    findings = list(dict.fromkeys([*reversed(first_of_kind.values()), *reversed(first_in_place.values()), *findings]))
    shown = findings[: FINDINGS_MAX - 1]
    rest = [finding.fingerprint for finding in findings[len(shown) :]]
    summary = ScreeningFinding(
        fingerprint=_fingerprint(*rest), place="the change", line=0, kind=f"{len(rest)} more findings"
    )
    return [*shown, summary]


def _fingerprint(*texts: str) -> str:
    return hashlib.sha256(os.fsencode("\0".join(texts))).hexdigest()[:32]
