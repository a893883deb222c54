"""Loads the rules for the folder of a call, and keeps them until a file changes.

Files are checked for changes once in `CHECK_INTERVAL_S`. A file that becomes unreadable keeps its last valid rules in
force. If it never had any, the user decides every call. A deleted file has no rules: its owner may delete it.

If the call's folder is named through a symbolic link, the files above the link apply too, and can only tighten the
rules.
"""

from __future__ import annotations

import asyncio
import os
import stat
from itertools import islice
from pathlib import Path
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple, TypeVar, cast

import msgspec

from claudebench.agents.guard.rules.rule_file import FILE_BYTES_MAX, RuleFile, parse_rule_file
from claudebench.agents.guard.rules.rule_layers import RuleLayer, builtin_rules, compose
from claudebench.base.machine.repository import find_repository, read_start
from claudebench.core.threads import ThreadedFunction, ThreadsBusy
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator

    from claudebench.agents.guard.model import Mode
    from claudebench.agents.guard.rules.rule_set import RuleSet
    from claudebench.agents.guard.rules.signature import RuleSigner

CHECK_INTERVAL_S = 1.0
LOAD_WITHIN_S = 10.0
SKIPPED_S = 30.0  # for a folder that does not answer in time
CACHED_FOLDERS_MAX = 1_024
CACHED_SETS_MAX = 64
ERROR_CHARS_MAX = 500
FOLDERS_ABOVE_MAX = 64
PARSED_FILES_MAX = 2 * FOLDERS_ABOVE_MAX + 2  # new files that one call can bring
REPOSITORY_FILE = ".claudebench/rules.toml"
REPOSITORY_BYTES_MAX = 16 * 1024  # takes 20 ms to parse
UNREACHABLE = (0,)  # the stamp of a file that exists and cannot be accessed

_Stamp = tuple[int, ...]
_Key = TypeVar("_Key")
_Value = TypeVar("_Value")


class EffectiveRules(NamedTuple):
    """The rules for calls from one folder."""

    rules: RuleSet
    root: str | None = None  # of the repository that contains the folder
    layers: tuple[RuleLayer, ...] = ()  # without the built-in rules


class _CachedRuleFile(msgspec.Struct):
    """The result of reading a rules file. It stays valid while the file's `stamp` is unchanged."""

    stamp: _Stamp
    file: RuleFile | None  # the last valid version
    text: str  # the text of that version
    error: str = ""
    last_text: str | None = None  # the text that was read last, valid or not


class _NotParsed(Exception):
    """A repository's file must be parsed by `parse` before the rules can be loaded."""

    def __init__(self, text: str, path: str) -> None:
        self.text = text
        self.path = path


class RuleLoader:
    """Loads and caches the rules of all folders that calls come from."""

    def __init__(
        self,
        user_file: Path | None = None,
        signer: RuleSigner | None = None,
        *,
        clock: Callable[[], float] = monotonic,
        on_error: Callable[[str], None] | None = None,
        parse: Callable[[str, str], Awaitable[RuleFile]] | None = None,
    ) -> None:
        """Create a loader.

        Args:
            user_file: the user's rules file.
            signer: checks signatures. Without it, no repository can loosen rules.
            clock: returns seconds.
            on_error: receives messages for a log.
            parse: parses the text and path of a repository's file for `load`, in place of `parse_rule_file`.
        """
        self._user_file = user_file
        self._signer = signer
        self._clock = clock
        self._on_error = on_error
        self._external_parser = parse
        self._parsed: dict[str, RuleFile | SettingsError] = {}  # by text, until the file is read again
        self._files: dict[str, _CachedRuleFile] = {}
        self._rule_sets: dict[tuple[RuleLayer, ...], RuleSet] = {}
        self._by_folder: dict[str | None, tuple[float, EffectiveRules]] = {}  # with the time of the last check
        self._loading: dict[str | None, asyncio.Task[EffectiveRules]] = {}
        self._load_in_thread = ThreadedFunction(self.load_sync, "rules").call

    async def load(self, cwd: str | None) -> EffectiveRules:
        """Return the rules for calls from a folder. Files are read in a thread."""
        cached = self._by_folder.get(cwd)
        if cached is not None:
            checked_at, effective = cached
            if self._clock() - checked_at < CHECK_INTERVAL_S:
                return effective
        if cwd not in self._loading:  # a thread for each of many calls would make the folder seem to hang
            self._loading[cwd] = asyncio.create_task(self._reload(cwd))
            self._loading[cwd].add_done_callback(lambda _: self._loading.pop(cwd))
        return await asyncio.shield(self._loading[cwd])

    async def _reload(self, cwd: str | None) -> EffectiveRules:
        """Load a folder's rules in a thread. When the thread needs a file parsed, await `parse` and start it again."""
        parsed: tuple[str, RuleFile | SettingsError] | None = None
        for _ in range(PARSED_FILES_MAX):  # each round parses one more file
            try:
                async with asyncio.timeout(LOAD_WITHIN_S):
                    return cast("EffectiveRules", await self._load_in_thread(cwd, parsed))
            except _NotParsed as missing:
                parsed = missing.text, await self._parse_elsewhere(missing)
            except (TimeoutError, ThreadsBusy):
                return self._skip_folder(cwd)
        return EffectiveRules(self._fallback_rules(f"{cwd}: its rules files change too fast; repeat the call"))

    def _skip_folder(self, cwd: str | None) -> EffectiveRules:
        """Return fallback rules for an unresponsive folder, such as a network drive, and cache them for `SKIPPED_S`."""
        rules = self._fallback_rules(f"{cwd}: cannot be read in time")
        rules.is_quick = False  # the paths of the call would block the event loop
        effective = EffectiveRules(rules)
        # A check time in the future keeps the entry fresh for that long.
        _store(self._by_folder, cwd, (self._clock() + SKIPPED_S, effective), CACHED_FOLDERS_MAX)
        return effective

    async def _parse_elsewhere(self, missing: _NotParsed) -> RuleFile | SettingsError:
        """Parse a file with the `parse` callback, which uses another process. An error is returned, not raised."""
        assert self._external_parser
        try:
            return await self._external_parser(missing.text, missing.path)
        except SettingsError as error:
            return error

    def load_sync(self, cwd: str | None, parsed: tuple[str, RuleFile | SettingsError] | None = None) -> EffectiveRules:
        """Return the rules for calls from a folder. Blocks while it reads files.

        With `parse`, use `load` instead, which passes the text and the result of each parsed file as `parsed`.
        """
        if parsed:
            text, parse_result = parsed
            _store(self._parsed, text, parse_result, PARSED_FILES_MAX)
        try:
            effective = self._load_effective(cwd)
        except _NotParsed:
            raise
        except Exception as error:  # noqa: BLE001 - no error may allow a call
            message = f"the rules for {cwd!r} cannot be loaded: {error!r}"[:ERROR_CHARS_MAX]
            effective = EffectiveRules(self._fallback_rules(message))
        now = self._clock()
        # Remove expired entries. The oldest come first.
        for folder, (checked_at, _) in list(self._by_folder.items()):
            if now - checked_at < CHECK_INTERVAL_S:
                break
            self._by_folder.pop(folder, None)
        _store(self._by_folder, cwd, (now, effective), CACHED_FOLDERS_MAX)
        return effective

    def check(self) -> None:
        """Validate the user's file. An error is raised instead of being passed to `on_error`.

        Raises:
            SettingsError: it is invalid or cannot be read.
        """
        on_error = self._on_error
        self._on_error = None
        rules = self.load_sync(cwd=None).rules
        self._on_error = on_error
        if rules.load_error:
            raise SettingsError(rules.load_error)

    def _load_effective(self, cwd: str | None) -> EffectiveRules:
        """Combine the rules files that apply to a folder, and find its repository's root.

        A folder that is nested too deeply gets a load error, so its calls need approval.
        """
        named, real = _folders_above(cwd)
        root = next((folder for folder in (*named, *real) if os.path.lexists(f"{folder}/.git")), None)
        layers = tuple(layer for layer in self._layers(named, real) if layer)
        if max(len(named), len(real)) > FOLDERS_ABOVE_MAX:
            message = f"{cwd}: is more than {FOLDERS_ABOVE_MAX} folders deep, so not all its rules files are read"
            layers = (*layers, RuleLayer(str(cwd), RuleFile(), load_error=message))
        return EffectiveRules(self._rule_set(layers), root, layers)

    def _layers(self, named: list[str], real: list[str]) -> Iterator[RuleLayer | None]:
        """Yield the layers in order, with None for a missing file.

        The user's file comes first, then the files above a symbolic link, then the files in the real folders. `named`
        lists the call's folder and its parents as given, and `real` lists them with links resolved.
        """
        if self._user_file is not None:
            user_layer = self._layer(str(self._user_file), is_users=True)
            if user_layer:
                watched = user_layer.file.watch
                if watched and real and find_main_directory(real[0]) in watched:
                    user_layer = _with_mode(user_layer, "watch")
            yield user_layer
        paths = [f"{folder}/{REPOSITORY_FILE}" for folder in reversed(real[:FOLDERS_ABOVE_MAX])]
        if named != real:
            real_paths = {os.path.realpath(path) for path in paths}
            for folder in reversed(named[:FOLDERS_ABOVE_MAX]):
                path = f"{folder}/{REPOSITORY_FILE}"
                if os.path.realpath(path) not in real_paths:
                    yield self._layer(path, is_linked=True)
        for path in paths:
            yield self._layer(path)

    def _layer(self, path: str, *, is_users: bool = False, is_linked: bool = False) -> RuleLayer | None:
        """Return a rules file as a layer, or None if it does not exist. It is read again only if it has changed.

        Only the user's file (`is_users`) and signed files may loosen rules. A signature does not count for a file above
        a symbolic link (`is_linked`).
        """
        cached = self._files.get(path)
        try:
            stamp = _file_stamp(path)
        except (OSError, ValueError) as error:
            if cached is None or cached.stamp != UNREACHABLE:
                cached = self._report_and_keep_last_valid(cached, UNREACHABLE, f"{path}: cannot be accessed: {error}")
        else:
            if stamp is None:
                if self._files.pop(path, None) and is_users:
                    self._report_error(f"{path}: was deleted; its rules no longer apply")
                return None
            if cached is None or cached.stamp != stamp:
                cached = self._read(path, FILE_BYTES_MAX if is_users else REPOSITORY_BYTES_MAX, stamp, cached)
        _store(self._files, path, cached, CACHED_FOLDERS_MAX)
        may_loosen = is_users or (
            not is_linked and self._signer is not None and self._signer.is_signed(path, cached.text)
        )
        if cached.file is None:
            return RuleLayer(path, RuleFile(), may_loosen, cached.error)
        layer = RuleLayer(path, cached.file, may_loosen)
        # Even a signed file cannot switch the guard off: `status` and the dashboard would not show it.
        return _with_mode(layer, mode=None) if cached.file.mode == "watch" and not is_users else layer

    def _read(self, path: str, bytes_max: int, stamp: _Stamp, previous: _CachedRuleFile | None) -> _CachedRuleFile:
        """Read a file, and parse it if its text has changed. After an error, keep the previous valid version."""
        text = None
        try:
            text = read_rule_text(path, bytes_max)
            if previous is not None and previous.last_text == text:
                return msgspec.structs.replace(previous, stamp=stamp)
            return _CachedRuleFile(stamp, self._parse_text(text, path), text, last_text=text)
        except SettingsError as error:
            return self._report_and_keep_last_valid(previous, stamp, error.message, text)

    def _parse_text(self, text: str, path: str) -> RuleFile:
        """Parse a file here, or return the result that `_reload` got from `parse`. Raise `_NotParsed` to request it."""
        if self._external_parser is None or path == str(self._user_file):
            return parse_rule_file(text, path)
        parsed = self._parsed.pop(text, None)
        if parsed is None:
            raise _NotParsed(text, path)
        if isinstance(parsed, SettingsError):
            raise parsed
        return parsed

    def _report_and_keep_last_valid(
        self, previous: _CachedRuleFile | None, stamp: _Stamp, error: str, last_text: str | None = None
    ) -> _CachedRuleFile:
        """Report an error, and return the last valid version if there is one."""
        file = previous.file if previous else None
        text = previous.text if previous else ""
        effect = "its last valid version stays in force" if file else "every call there needs approval"
        self._report_error(f"{error}; {effect}")
        return _CachedRuleFile(stamp, file, text, error, last_text)

    def _rule_set(self, layers: tuple[RuleLayer, ...]) -> RuleSet:
        """Combine rules files with the built-in rules, and cache the result. An invalid one is reported and skipped."""
        if not layers:
            return builtin_rules()
        rules = self._rule_sets.get(layers)
        if rules is None:
            try:
                rules = compose(layers)
            except SettingsError as error:
                self._report_error(f"{error.message}; every call there needs approval")
                rules = compose(layers, skip_invalid=True)
            _store(self._rule_sets, layers, rules, CACHED_SETS_MAX)
        return rules

    def _fallback_rules(self, error: str) -> RuleSet:
        """Return the built-in and the user's rules with a load error: the user decides the calls that they allow."""
        self._report_error(f"{error}; every call there needs approval")
        path = str(self._user_file)
        cached = self._files.get(path)
        file = cached.file if cached and cached.file else RuleFile()
        return compose([RuleLayer(path, file, may_loosen=True, load_error=error)], skip_invalid=True)

    def _report_error(self, message: str) -> None:
        if self._on_error is not None:
            self._on_error(message)


def _with_mode(layer: RuleLayer, mode: Mode | None) -> RuleLayer:
    return msgspec.structs.replace(layer, file=msgspec.structs.replace(layer.file, mode=mode))


def find_main_directory(folder: str) -> str:
    """Return the main directory of the repository of a folder, or ''.

    Any folder can claim to be a worktree in its `.git` file, so the repository must name it too.
    """
    repository = find_repository(folder)
    if not repository:
        return ""
    if repository.root in ("", repository.path):
        return repository.path
    # A worktree's `.git` file points to a directory in the main repository, whose `gitdir` file points back.
    pointer = read_start(f"{repository.root}/.git").partition("gitdir:")[2].strip()
    git_dir = Path(repository.root, pointer).resolve()
    back_pointer = (git_dir / read_start(f"{git_dir}/gitdir").strip()).resolve()
    is_registered = git_dir.is_relative_to(repository.path) and back_pointer == Path(repository.root, ".git")
    return repository.path if is_registered else ""


def describe_watching(outside: EffectiveRules) -> str:
    """Return a clause that names where the guard is in watch mode (it records but stops nothing), or ''.

    `outside` holds the rules loaded without a folder: only the built-in ones and the user's file.
    """
    watched = [path for layer in outside.layers for path in layer.file.watch]
    where = "all repositories" if outside.rules.mode == "watch" else ", ".join(watched)
    return f"only watches in {where}, and stops nothing there" if where else ""


def _store(cached: dict[_Key, _Value], key: _Key, value: _Value, size_max: int) -> None:
    """Store a value as the newest, and remove the oldest ones above the maximum. Several threads may do so."""
    cached.pop(key, None)
    cached[key] = value
    if len(cached) > size_max:
        for old in list(cached)[:-size_max]:
            cached.pop(old, None)


def _folders_above(cwd: str | None) -> tuple[list[str], list[str]]:
    """Return the folder and its parents, first as given, then with symbolic links resolved."""
    if not cwd or not cwd.startswith("/") or "\0" in cwd:
        return [], []
    named = "/" + os.path.normpath(cwd).lstrip("/")
    real = os.path.realpath(named)
    above = list(islice(_with_parents(named), FOLDERS_ABOVE_MAX + 1))  # one more shows that there are too many
    if real == named:
        return above, above
    return above, list(islice(_with_parents(real), FOLDERS_ABOVE_MAX + 1))


def _with_parents(folder: str) -> Iterator[str]:
    while folder.strip("/"):
        yield folder
        folder = folder.rpartition("/")[0]


def _file_stamp(path: str) -> _Stamp | None:
    """Return values that change when the file does, or None if it does not exist.

    Raises:
        OSError: the file may exist but cannot be accessed, for example through a broken link or in a closed folder.
    """
    folder = os.path.dirname(path)  # noqa: PTH120 - as below
    try:
        os.lstat(folder)  # usually the only system call, since most folders have no rules
    except FileNotFoundError:
        return None
    try:
        status = os.stat(path)  # noqa: PTH116 - a path from a request: Path would change it
    except FileNotFoundError:
        if os.path.islink(path) or os.path.islink(folder):  # noqa: PTH114 - as above
            raise
        return None
    return (status.st_mtime_ns, status.st_ctime_ns, status.st_size, status.st_ino, status.st_dev)


def read_rule_text(path: str | Path, bytes_max: int = FILE_BYTES_MAX) -> str:
    """Return the text of a rules file.

    Raises:
        SettingsError: it cannot be read, is not a regular file, is too large, or is not UTF-8.
    """
    try:
        fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)  # a pipe must not block
        with os.fdopen(fd, "rb") as file:
            if not stat.S_ISREG(os.fstat(fd).st_mode):
                raise SettingsError(f"{path}: is not a regular file")
            raw = file.read(bytes_max + 1)
    except OSError as error:
        raise SettingsError(f"{path}: {error.strerror}") from error
    if len(raw) > bytes_max:
        raise SettingsError(f"{path}: is larger than {bytes_max} bytes; remove some rules")
    try:
        return raw.decode()
    except UnicodeDecodeError as error:
        raise SettingsError(f"{path}: is not UTF-8 text") from error
