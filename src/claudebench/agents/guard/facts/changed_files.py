"""Finds the files that a call changes, as far as its words name them.

`ChangedFiles` collects them. The functions below it return the changes of one program each.

`read_arguments(words, options)` splits a command into options and operands; the listed options take a value.
"""

from __future__ import annotations

import os.path
import re
from itertools import pairwise, takewhile
from posixpath import basename, dirname, exists, join
from typing import TYPE_CHECKING, Literal, NamedTuple

from claudebench.agents.guard.facts.argv import read_arguments
from claudebench.agents.guard.facts.tools import patched_files
from claudebench.agents.guard.paths.globs import escape
from claudebench.agents.guard.paths.path_classes import GLOB_CHARS
from claudebench.base.shell.model import UNKNOWN, UNKNOWN_NONEMPTY
from claudebench.base.shell.programs.find import start_paths_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from claudebench.agents.guard.facts.argv import Arguments
    from claudebench.agents.guard.model import DiscardedFiles
    from claudebench.agents.guard.paths.call_paths import PathClassifier
    from claudebench.base.shell import ShellCommand

FILES_MAX = 1_000  # of one call
GLOBS_MAX = 20

# The meaning of a word in a command:
#   file      a file, which need not exist
#   tree      a file, or a directory with everything below it
#   existing  a file if one has this name; otherwise it is a branch, a directory or the value of an option
#   staged    a directory or a glob whose files go into a commit; a file that is named may belong to anybody
PathKind = Literal["file", "tree", "existing", "staged"]
_is_directory = os.path.isdir  # pathlib is five times slower
_is_file = os.path.isfile
# Wrappers that run commands on another machine or in a container, where the same path is a different file.
_ELSEWHERE = frozenset({
    "ssh", "docker", "podman", "nerdctl", "docker-compose", "podman-compose", "kubectl", "oc", "vagrant", "lxc",
    "chroot",
})  # fmt: skip
_UNKNOWN_OR_DEVICE = re.compile(rf"{UNKNOWN}|{UNKNOWN_NONEMPTY}|\{{\}}|^/dev/|^$")  # find replaces {} by names
_OUTPUT = re.compile(r"\.(log|out|pid|tmp)$|/(node_modules|__pycache__)/")  # generated files, which hold no work
_WITH_IGNORED = re.compile(r"-[a-z]*[xX]")  # makes `git clean` delete ignored files
_BRACES = re.compile(r"\{[^/{}]*\}")  # quoted, so that the program expands them


def runs_here(command: ShellCommand) -> bool:
    """Whether a command runs on this machine, not in a container or through ssh."""
    return not command.wrappers or _ELSEWHERE.isdisjoint(command.wrappers)


class PathChange(NamedTuple):
    """A changed path, as a command names it."""

    path: str
    kind: PathKind = "file"
    copy_of: str = ""  # if the path is a directory, the entry with the name of this file changes
    removed: bool = False  # the path is removed, so a link changes and its target does not


class ChangedFiles:
    """A collector of the files and globs that a call changes, without temporary files, logs and devices.

    If there are too many, the whole working directory becomes one of the globs. Dicts with None values are ordered
    sets.
    """

    def __init__(self, paths: PathClassifier) -> None:
        self._paths = paths
        self.files: dict[str, None] = {}
        self.globs: dict[str, None] = {}
        # Glob -> the files that lose uncommitted changes: tracked, untracked or all.
        self.discarded: dict[str, DiscardedFiles] = {}
        self.destroyed: dict[tuple[str, str], None] = {}  # the same as (glob, kind) pairs, without stashed changes

    def add_command(self, command: ShellCommand) -> None:
        """Add the files that a command changes on this machine, and those whose uncommitted changes it discards."""
        if not runs_here(command):
            return
        for redirect in command.redirects:
            if redirect.writes and not redirect.target.isdigit():
                self._add(PathChange(redirect.target), command.directory)
        find_changes = _CHANGE_FINDERS.get(command.program)
        if not find_changes:
            return
        for change in find_changes(command):
            self._add(change, command.directory)
        words, kind = _discarded(command)
        for word in words[: FILES_MAX - len(self.discarded)]:
            path = "" if _UNKNOWN_OR_DEVICE.search(word) else self._resolve(word, command.directory, removed=True)
            if not path:
                continue
            glob = _BRACES.sub("*", path) if "*" in path or "?" in path else escape(path)
            earlier_kind = self.discarded.get(glob, kind)
            self.discarded[glob] = kind if earlier_kind == kind else "all"
            is_stashed = "stash" in command.words[:4]  # stashed changes can be restored
            if not is_stashed and len(self.destroyed) < FILES_MAX:
                includes_ignored = kind == "untracked" and any(map(_WITH_IGNORED.match, command.words))
                self.destroyed[glob, "ignored" if includes_ignored else kind] = None

    def add_file(self, name: str) -> None:
        """Add a file that a tool writes, whose name can contain any character, or a directory that it moves."""
        if path := self._relevant_path(name):
            self._add_path(path, "file")

    def _add(self, change: PathChange, directory: str) -> None:
        """Resolve a changed path and add it. `a[1].py` may be a glob or a literal name, so it is added as both."""
        word, kind, copy_of, removed = change
        entry = basename(copy_of.rstrip("/"))
        if any(map(_UNKNOWN_OR_DEVICE.search, (word, entry or word))):
            return
        path = self._resolve(word, directory, removed=removed)
        if not path:
            return
        if entry and (word.endswith("/") or _is_directory(path)):
            path = join(path, entry)
        if kind != "existing" and not GLOB_CHARS.isdisjoint(path):
            self._add_glob(_BRACES.sub("*", path))
        if "*" not in path and "?" not in path:
            self._add_path(path, kind)

    def _add_path(self, path: str, kind: PathKind) -> None:
        """Add a literal path: a file to `files`, and a directory to `globs`. `PathKind` explains `kind`."""
        if (kind == "existing" and not _is_file(path)) or (kind == "staged" and not _is_directory(path)):
            return
        if _is_directory(path) or (kind == "tree" and not _is_file(path)):
            self._add_glob(escape(path))
        elif len(self.files) < FILES_MAX:
            self.files[path] = None
        else:
            self._add_glob(escape(self._paths.cwd or "/"))

    def _add_glob(self, glob: str) -> None:
        """Add a glob. At the limit, add the whole working directory instead."""
        is_full = len(self.globs) >= GLOBS_MAX
        self.globs[escape(self._paths.cwd or "/") if is_full else glob] = None

    def _resolve(self, word: str, directory: str, *, removed: bool) -> str:
        """Return a word's real path, or "" if it is not tracked. Git's `:/` stands for the checkout's top directory."""
        return (
            self._relevant_path(word, directory, removed=removed)
            if word != _CHECKOUT_ROOT
            else self._find_checkout_root(directory)
        )

    def _find_checkout_root(self, directory: str) -> str:
        """Return the top directory of the checkout, or '' outside of one."""
        path = self._relevant_path(".", directory)
        while path.strip("/") and not exists(f"{path}/.git"):
            path = dirname(path)
        return path.rstrip("/")

    def _relevant_path(self, word: str, directory: str = "", *, removed: bool = False) -> str:
        """Return the real path, or "" if it is unknown, temporary, or the output of a program."""
        path = self._paths.real_entry(word, directory) if removed else self._paths.real(word, directory)
        is_known = path.startswith("/") and UNKNOWN not in path
        return path if is_known and not _OUTPUT.search(path) and not self._paths.is_temporary(path) else ""


def named_changes(command: ShellCommand) -> Iterator[PathChange]:
    """Yield the paths that a known program changes, without its redirections."""
    if find_changes := _CHANGE_FINDERS.get(command.program):
        yield from find_changes(command)


# -- programs for files


def _removed(command: ShellCommand) -> Iterator[PathChange]:
    """Yield the paths that `rm` or a similar program deletes."""
    arguments = read_arguments(command.words, ("-n", "--iterations", "-s", "--size"))
    recursive = command.program in ("rimraf", "trash") or any(
        arguments.has(flag, abbreviated=True) for flag in ("-r", "-R", "--recursive")
    )
    yield from (PathChange(path, "tree" if recursive else "file", removed=True) for path in arguments.operands)


def _moved(command: ShellCommand) -> Iterator[PathChange]:
    """Yield the paths that `mv` changes: each source disappears, and is written to the destination."""
    sources, target = sources_and_target(command)
    yield from (PathChange(source, "tree", removed=True) for source in sources)
    yield from (PathChange(target, copy_of=source) for source in sources)


def _copied(command: ShellCommand) -> Iterator[PathChange]:
    """Yield the destination of `cp`, `install` or `ln` once for each source, since it may be a directory."""
    sources, target = sources_and_target(command)
    yield from (PathChange(target, copy_of=source) for source in sources)


_TARGET_DIRECTORY = re.compile("-t|--target-directory")


def sources_and_target(command: ShellCommand) -> tuple[Sequence[str], str]:
    """Return the source paths and the destination of a command such as `cp`, `mv` or `rsync`."""
    values = ("-t", "--target-directory", "-S", "--suffix", "-m", "--mode", "-o", "--owner", "-g", "--group")
    if command.program == "rsync":
        operands = read_arguments(command.words, ("-e", "--exclude")).operands
    else:
        operands = read_arguments(command.words, values).operands
        if directory := _value_of(_TARGET_DIRECTORY, command.words):
            return operands, f"{directory}/"
    target = operands[-1] if operands else ""
    return operands[:-1], target


def _value_of(option: re.Pattern[str], words: Sequence[str]) -> str:
    """Return the value of an option, which is the next word or follows `=`."""
    for word, following in zip(words, (*words[1:], ""), strict=True):
        name, _, value = word.partition("=")
        if option.fullmatch(name):
            return value or following
    return ""


def _written(command: ShellCommand) -> Iterator[PathChange]:
    """Yield the operands of a program that writes to all of them, such as `tee` or `truncate`."""
    yield from map(PathChange, read_arguments(command.words, ("-s", "--size", "-r", "--reference")).operands)


def _written_by_dd(command: ShellCommand) -> Iterator[PathChange]:
    yield from (PathChange(word[3:]) for word in command.words if word.startswith("of="))


def _patched(command: ShellCommand) -> Iterator[PathChange]:
    """Yield the files named in a patch that is passed as an argument or on standard input."""
    for patch in (*command.words[1:], command.stdin or ""):
        yield from map(PathChange, patched_files(patch))


def _written_with_option(command: ShellCommand) -> Iterator[PathChange]:
    """Yield the output file of `curl`, `wget` or `sort`. `-` is standard output."""
    for option, value in pairwise(command.words):
        if option in ("-o", "-O", "--output", "--output-document") and value != "-":
            yield PathChange(value)


def _synchronised(command: ShellCommand) -> Iterator[PathChange]:
    """Yield the destination of `rsync --delete`, if it is local."""
    if any(word.startswith("--del") for word in command.words) and ":" not in command.words[-1]:
        yield PathChange(command.words[-1], "tree")


_TAR_VALUES = (
    "-C", "--directory", "-f", "--file", "-T", "--files-from", "-X", "--exclude-from", "--exclude", "-b",
    "--strip-components",
)  # fmt: skip
_TAR_DIRECTORY = re.compile(r"-\w*C|--directory")
EXTRACTORS = frozenset({"tar", "gtar", "bsdtar", "unzip"})
_UNZIP_DIRECTORY = re.compile("-d")
_INTO_TARGET = re.compile(r"-\w*T\w*|--no-target-directory")


def _extracted_by_tar(command: ShellCommand) -> Iterator[PathChange]:
    """Return the named entries of an archive, or the directory into which all are extracted."""
    first, *others = command.words[1:] or [""]
    words = ("tar", first if first.startswith("-") else f"-{first}", *others)  # `tar xf` is short for `tar -xf`
    arguments = read_arguments(words, _TAR_VALUES)
    if any(arguments.has(option, abbreviated=False) for option in ("-x", "--extract", "--get")):
        yield from _extracted(arguments.operands, _value_of(_TAR_DIRECTORY, words))


def _extracted_by_unzip(command: ShellCommand) -> Iterator[PathChange]:
    """Yield the paths that `unzip -o` overwrites. Its first operand is the archive, and the others are entries."""
    arguments = read_arguments(command.words, ("-d", "-x", "-P"))
    if arguments.has("-o", abbreviated=False):  # otherwise it replaces no file without a question
        yield from _extracted(arguments.operands[1:], _value_of(_UNZIP_DIRECTORY, command.words))


def _extracted(entries: Sequence[str], directory: str) -> Iterator[PathChange]:
    """Yield the paths that change when an archive's `entries`, or all of it, are extracted into a directory.

    Extracting a whole archive into the working directory does not count as a change, since it usually only adds files.
    """
    if entries:
        yield from (PathChange(join(directory, entry), "tree") for entry in entries)
    else:
        # The kind "existing" only counts for a regular file, so the directory is then ignored.
        yield PathChange(directory or ".", "existing" if directory in ("", ".", "./") else "tree")


_FIND_RUNS = frozenset({"-exec", "-execdir", "-ok", "-okdir"})
_FIND_CHANGES = frozenset({"rm", "mv", "sed", "perl", "truncate", "shred"})
_FIND_NON_FILTERS = frozenset({"-type", "-delete", "-depth", "-maxdepth", "-mindepth", "-print", "-print0", "-not"})


def _changed_by_find(command: ShellCommand) -> Iterator[PathChange]:
    """Yield the paths that `find` deletes or changes. Yield none if it selects only by tests such as `-mtime`."""
    words = command.words[1:]
    tests = [*takewhile(lambda word: word not in _FIND_RUNS, words)]
    executed_program = words[len(tests) + 1 : len(tests) + 2]  # the word after `-exec`, if any
    if "-delete" not in tests and _FIND_CHANGES.isdisjoint(executed_program):
        return
    roots = start_paths_of(command.words)
    names = [value for option, value in pairwise(tests) if option in ("-name", "-iname")]
    if names and "!" not in tests and "-not" not in tests:
        yield from (PathChange(f"{root}/**/{name}", "tree") for root in roots for name in names)
    elif names or all(word in _FIND_NON_FILTERS for word in tests if word.startswith("-")):
        yield from (PathChange(root, "tree") for root in roots)


def read_trees(command: ShellCommand) -> Sequence[str]:
    """Return the paths that a search, a copy or an archive reads with everything below them."""
    if not runs_here(command) or ("-maxdepth", "1") in pairwise(command.words):
        return ()
    if command.program == "find":
        return start_paths_of(command.words)
    if command.program in ("cp", "rsync", "scp"):
        return sources_and_target(command)[0]
    if command.program.endswith(("grep", "rg")):
        arguments = read_arguments(command.words, ("-e", "-f", "-g", "-t", "-m", "-A", "-B", "-C", "--glob", "--type"))
        paths = arguments.operands
        if arguments.options.isdisjoint(("-e", "-f")):  # the first operand is the pattern
            paths = paths[1:]
        _, upstream_end = command.upstream
        if not paths and not upstream_end:  # without paths or a pipe, it searches the working directory
            return ["."]
        return paths
    directory = _value_of(_TAR_DIRECTORY, command.words)
    return [join(directory, path) for path in read_arguments(command.words, ("-C", "--directory")).operands]


def replaced_trees(command: ShellCommand) -> list[str]:
    """Return the paths that a copy, a move or an archive can fill with files that it does not name."""
    if command.program in ("cp", "mv", "ln", "rsync"):
        sources, target = sources_and_target(command)
        if command.program == "cp" and not any(word.startswith("-") for word in command.words):
            sources = [source for source in sources if source != ".config"]  # a file, as in the tree of a kernel
        names = [basename(source if command.program == "rsync" else source.rstrip("/")) for source in sources]
        return [target] if any(map(_INTO_TARGET.fullmatch, command.words)) else [join(target, name) for name in names]
    if command.program not in EXTRACTORS:
        return []
    trees = [change.path for change in _CHANGE_FINDERS[command.program](command)]
    if command.program == "unzip":
        trees.append(_value_of(_UNZIP_DIRECTORY, command.words))
    # `.` counts only after a `cd`, because a session may run in the home directory.
    trees = [path for path in trees if command.directory or path != "."]
    # Extracting into `.local` is a usual way to install a program.
    return [path for path in trees if path and not path.rstrip("/").endswith((".local", ".local/share"))]


# -- programs that run code on files


class _Editor(NamedTuple):
    """The options of a program that can edit files in place, such as `sed`."""

    in_place: re.Pattern[str]  # the option that makes it change its files
    code: re.Pattern[str]  # an option whose value is code, in the same word or the next


_SED = _Editor(
    re.compile(r"-[nrEszu]*i|--in-place"),
    re.compile(r"(?:-[nrEszu]*[ef]|--(?:expression|file)=?)(.*)", re.DOTALL),
)
_PERL = _Editor(
    re.compile(r"-[a-hj-zA-HJ-LN-Z0-9]*i"),
    re.compile(r"-[a-dfghj-zA-DF-HJ-LN-Z0-9]*[eE](.*)", re.DOTALL),
)
_EDITORS = {"sed": _SED, "gsed": _SED, "perl": _PERL, "ruby": _PERL}


def _edited(command: ShellCommand) -> Iterator[PathChange]:
    """Yield the files that `sed -i` or `perl -i` edits. Without an option for code, the first operand is the code."""
    editor = _EDITORS[command.program]
    if not any(editor.in_place.match(word) for word in command.words[1:]):
        return
    operands = []
    has_code = False
    words = iter(command.words[1:])
    for word in words:
        if option := editor.code.fullmatch(word):
            has_code = True
            if not option[1]:  # the code is the next word
                next(words, None)
        elif word and not word.startswith("-"):  # `sed -i ''` of macOS has an empty word
            operands.append(word)
    yield from map(PathChange, operands if has_code else operands[1:])


def _edited_by_awk(command: ShellCommand) -> Iterator[PathChange]:
    """Yield the files that `awk -i inplace` edits. Without `-f`, the first operand is the program."""
    arguments = read_arguments(command.words, ("-i", "-v", "-F", "-f"))
    if "inplace" in command.words:
        yield from map(PathChange, arguments.operands if "-f" in arguments.options else arguments.operands[1:])


# Formatters, each with the option that makes it write ("" if it always does). Only files that are named count: after a
# run on a whole directory, other agents read their files again, and lose nothing.
_ALWAYS = (
    "black", "isort", "rustfmt", "stylua", "swiftformat", "pyupgrade", "ruff format", "deno fmt", "dart format",
    "terraform fmt", "tofu fmt", "taplo fmt", "taplo format",
)  # fmt: skip
_FORMATTERS = {
    **dict.fromkeys(_ALWAYS, ""),
    **dict.fromkeys(("gofmt", "goimports", "gofumpt", "shfmt", "prettier"), "-w --write"),
    **dict.fromkeys(("clang-format", "autopep8", "yapf"), "-i --in-place"),
    **dict.fromkeys(("eslint", "stylelint", "markdownlint", "ruff check"), "--fix"),
    **dict.fromkeys(("biome format", "biome check", "biome lint"), "--write --fix"),
}
_ONLY_CHECK = frozenset({"--check", "--diff", "--check-only", "-check", "--dry-run", "--lint"})
_FORMATTER_VALUES = ("--config", "-c", "--ignore-path", "--stdin-filename", "--stdin-filepath", "--settings-path")


def _formatted(command: ShellCommand) -> Iterator[PathChange]:
    """Yield the named files that a formatter rewrites. A run that only checks changes none."""
    arguments = read_arguments(command.words, _FORMATTER_VALUES)
    write_options = _FORMATTERS.get(command.program)
    if write_options is None:
        write_options = _FORMATTERS.get(f"{command.program} {''.join(arguments.operands[:1])}")
    if write_options is None or not _ONLY_CHECK.isdisjoint(arguments.options):
        return
    if not write_options or any(arguments.has(option, abbreviated=False) for option in write_options.split()):
        yield from (PathChange(path, "existing") for path in arguments.operands)


# -- git

_GIT_VALUES = (
    "-C", "-c", "--git-dir", "--work-tree", "--namespace", "-s", "--source", "-m", "--message", "-e", "--exclude",
)  # fmt: skip
_GIT_VERBS = frozenset({
    "checkout", "restore", "rm", "clean", "stash", "mv", "worktree", "apply", "add", "stage", "commit",
})  # fmt: skip
_DISCARDING = frozenset({"checkout", "restore", "rm", "clean", "stash", "worktree", "reset", "switch"})
_CHECKOUT_ROOT = ":/"  # git's pathspec for the top directory of the checkout
_WHOLE_TREE = frozenset({".", "./", "..", "../", ":/", "*", ":(top)"})  # the rules for shared checkouts cover them


def _changed_by_git(command: ShellCommand) -> Iterator[PathChange]:
    """Yield the paths that a git command changes or stages."""
    if _GIT_VERBS.isdisjoint(command.words):
        return
    arguments = read_arguments(command.words, _GIT_VALUES)
    verb, *operands = arguments.operands or [""]
    if verb == "checkout" and "--" in command.words:
        verb = "restore"
        operands = list(command.words[command.words.index("--") + 1 :])
    if verb in ("add", "stage", "commit"):
        yield from _staged(verb, operands, arguments)
        return
    # Pathspecs such as `.` are left to the rules for shared checkouts.
    operands = [path for path in operands if path not in _WHOLE_TREE]
    if verb == "checkout":
        yield from (PathChange(path, "existing") for path in operands)
    elif verb in ("restore", "rm") or (verb == "clean" and not arguments.has("-n", abbreviated=False)):
        yield from (PathChange(path, "tree") for path in operands)
    elif verb == "stash" and operands[:1] == ["push"]:
        yield from (PathChange(path, "tree") for path in operands[1:])
    elif verb == "mv":
        yield from (PathChange(source, "tree") for source in operands[:-1])
        yield from (PathChange(operands[-1], copy_of=source) for source in operands[:-1])
    elif verb == "worktree" and operands[:1] in (["remove"], ["move"]):
        yield from (PathChange(path, "tree") for path in operands[1:2])
    elif verb == "apply":
        yield from map(PathChange, patched_files(command.stdin or ""))


def _staged(verb: str, operands: list[str], arguments: Arguments) -> Iterator[PathChange]:
    """Yield the paths that `git add` or `git commit` stages: its operands, or the whole checkout with `--all`."""
    if arguments.has("--dry-run", abbreviated=False) or (verb != "commit" and arguments.has("-n", abbreviated=False)):
        return
    all_options = ("-a", "--all") if verb == "commit" else ("-A", "--all", "-u", "--update")
    if not operands and any(arguments.has(option, abbreviated=False) for option in all_options):
        operands = [_CHECKOUT_ROOT]
    yield from (PathChange(path, "staged") for path in operands)


def _discarded(command: ShellCommand) -> tuple[list[str], DiscardedFiles]:
    """Return the paths whose uncommitted changes a command discards, and of which files: tracked, untracked or all."""
    find_changes = _CHANGE_FINDERS[command.program]
    is_deleting_find = find_changes is _changed_by_find and not {"-delete", "rm"}.isdisjoint(command.words)
    if find_changes is _removed or is_deleting_find:
        return [change.path for change in find_changes(command)], "all"
    is_git = command.program == "git" and not _DISCARDING.isdisjoint(command.words)
    return _discarded_by_git(command) if is_git else ([], "tracked")


def _discarded_by_git(command: ShellCommand) -> tuple[list[str], DiscardedFiles]:
    """Return the paths whose changes a git command discards, and of which files: tracked, untracked or all."""
    arguments = read_arguments(command.words, _GIT_VALUES)
    verb, *paths = arguments.operands or [""]

    def has(options: str) -> bool:
        return any(arguments.has(option, abbreviated=True) for option in options.split())

    if verb == "stash" and (paths[:1] in ([], ["push"], ["save"]) or "--" in command.words):
        if paths[:1] == ["save"]:  # its operands are a message
            paths = []
        elif paths[:1] == ["push"]:
            paths = paths[1:]
        kind: DiscardedFiles = "all" if has("-u --include-untracked -a --all") else "tracked"
        return paths or [_CHECKOUT_ROOT], kind
    if verb == "clean" and not has("-n --dry-run"):
        return paths or ["."], "untracked"
    if verb == "worktree" and paths[:1] == ["remove"]:
        return paths[1:], "all"
    is_forced = verb in ("checkout", "switch") and has("-f --force --discard-changes") and "--" not in command.words
    if is_forced or (verb == "reset" and has("--hard")):
        return [_CHECKOUT_ROOT], "tracked"
    keeps_files = has("-n --dry-run --cached -S --staged -b -B") and not has("-W --worktree")
    if verb in ("checkout", "restore", "rm") and not keeps_files:
        return paths, "tracked"
    return [], "tracked"


_CHANGE_FINDERS: dict[str, Callable[[ShellCommand], Iterator[PathChange]]] = {
    **dict.fromkeys(("rm", "unlink", "shred", "srm", "trash", "rimraf"), _removed),
    **dict.fromkeys(("cp", "install", "ln"), _copied),
    **dict.fromkeys(("tee", "truncate", "sponge", "ed"), _written),
    **dict.fromkeys(("curl", "wget", "sort"), _written_with_option),
    "rsync": _synchronised,
    "find": _changed_by_find,
    **dict.fromkeys(("tar", "gtar", "bsdtar"), _extracted_by_tar),
    "unzip": _extracted_by_unzip,
    **dict.fromkeys(("apply_patch", "applypatch", "patch"), _patched),
    **dict.fromkeys(_EDITORS, _edited),
    **dict.fromkeys(("awk", "gawk"), _edited_by_awk),
    **{name.split()[0]: _formatted for name in _FORMATTERS},
    "mv": _moved,
    "dd": _written_by_dd,
    "git": _changed_by_git,
}
