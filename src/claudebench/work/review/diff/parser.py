"""Parses the diff of a change. Any client can store one, so no text makes the parser fail."""

from __future__ import annotations

import re

from claudebench.work.model import CUT_MARK, FOLLOW_UP_HEADING
from claudebench.work.review.diff.model import PatchFile, PatchHunk, PatchLine

FILE_START = "diff --git "
HUNK_HEADER = re.compile(r"@@ -([0-9]{1,10})(?:,([0-9]{1,10}))? \+([0-9]{1,10})(?:,([0-9]{1,10}))? @@ ?(.*)")
HEADER_FIELD = re.compile(r"(index|rename from|rename to|(?:old|new|new file|deleted file) mode|Binary files) (.*)")
REDUNDANT_HEADERS = ("--- ", "+++ ", "similarity index ")
REPETITION = re.compile(r"\\ The line above occurs ([1-9][0-9]{0,9}) times")
PATH_ESCAPE = re.compile(rb"\\([0-3][0-7]{2}|.)")
ESCAPED_BYTES = {b"a": b"\a", b"b": b"\b", b"t": b"\t", b"n": b"\n", b"v": b"\v", b"f": b"\f", b"r": b"\r"}
NOTE_LENGTH_MAX = 200
EXECUTABLE_MODE = "100755"
MODE_NAMES = {EXECUTABLE_MODE: "executable file", "120000": "symbolic link", "160000": "submodule"}


def parse_diff(text: str, *, is_cut: bool = False) -> list[PatchFile]:
    """Return the files of a diff, in its order. Pass `is_cut` if the text may lack its end."""
    files: list[PatchFile] = []
    # Only a line feed ends a line. With `splitlines`, a form feed in a file could begin a false header.
    commits = re.split(f"(?m)^{re.escape(FOLLOW_UP_HEADING)}$", text)
    for commit_index, commit in enumerate(commits):
        for patch in re.split(f"\n(?={FILE_START})", commit.removesuffix("\n")):
            if not patch:
                continue
            file = _parse_file(patch, commit_index)
            if files and _is_type_change(files[-1], file):
                _join_type_change(files[-1], file)
            else:
                files.append(file)
    if files and is_cut and f"\n{CUT_MARK}" not in text:
        files[-1].is_cut = True
    return files


def _parse_file(patch: str, commit_index: int) -> PatchFile:
    header, *hunks = re.split(r"(?:\A|\n)(?=@@)", patch)
    header_lines = header.split("\n")
    path = _parse_path(header_lines.pop(0)) if header.startswith(FILE_START) else ""
    file = PatchFile(path=path, old_path=path, commit_index=commit_index)
    for line in header_lines:
        if field := HEADER_FIELD.match(line):
            _read_header_field(file, field[1], field[2])
        elif line and not line.startswith(REDUNDANT_HEADERS):
            file.notes.append(line)
    for hunk in hunks:
        _read_hunk(file, hunk)
    return file


def _parse_path(first_line: str) -> str:
    """Return the path in `diff --git a/PATH b/PATH`. For a rename, later lines correct it."""
    paths = first_line.removeprefix(FILE_START)
    middle = len(paths) // 2  # a path can contain ` b/`
    old_path = _unquote(paths[:middle]).removeprefix("a/")
    path = _unquote(paths[middle + 1 :]).removeprefix("b/")
    return path if path == old_path else paths


def _unquote(path: str) -> str:
    if not path.startswith('"'):
        return path
    escaped = path[1:].removesuffix('"').encode(errors="replace")
    return PATH_ESCAPE.sub(_unescape, escaped).decode(errors="replace")


def _unescape(escape: re.Match[bytes]) -> bytes:
    code = escape[1]
    return bytes([int(code, 8)]) if len(code) > 1 else ESCAPED_BYTES.get(code, code)


def _read_header_field(file: PatchFile, name: str, value: str) -> None:
    match name:
        case "index":
            blobs, _, mode = value.partition(" ")
            file.old_blob, _, file.blob = blobs.partition("..")
            if mode in MODE_NAMES and mode != EXECUTABLE_MODE:
                file.notes.append(MODE_NAMES[mode].capitalize())
        case "rename from":
            file.old_path = _unquote(value)
            file.status = "renamed"
        case "rename to":
            file.path = _unquote(value)
        case "new mode":
            file.notes.append("Made executable" if value == EXECUTABLE_MODE else "No longer executable")
        case "new file mode" | "deleted file mode":
            file.status = "added" if name == "new file mode" else "deleted"
            if value in MODE_NAMES:
                file.notes.append(f"{file.status.capitalize()} {MODE_NAMES[value]}")
        case "Binary files":
            file.is_binary = True
            file.notes.append("Binary file")


def _read_hunk(file: PatchFile, text: str) -> None:
    first_line, *lines = text.split("\n")
    header = HUNK_HEADER.match(first_line)
    if not header:  # such as `CUT_MARK`
        file.is_cut = True
        file.notes += lines
        return
    old_count = int(header[2] or 1)
    new_count = int(header[4] or 1)
    # For an empty side, git gives the number of the line before it.
    old_number = int(header[1]) + (0 if old_count else 1)
    new_number = int(header[3]) + (0 if new_count else 1)
    hunk = PatchHunk(old_number, new_number, heading=header[5])
    for line in lines:
        if line.startswith("\\") and hunk.lines:
            hunk.lines[-1] = _add_note(hunk.lines[-1], line[2:])
            repetition = REPETITION.match(line)
            file.is_condensed |= bool(repetition)
            line_count = int(repetition[1]) - 1 if repetition else 0
        else:
            hunk.lines.append(_parse_line(line, old_number, new_number))
            line_count = 1
        if hunk.lines[-1].kind != "added":
            old_number += line_count
        if hunk.lines[-1].kind != "deleted":
            new_number += line_count
    is_in_order = not file.hunks or file.hunks[-1].old_start < hunk.old_start
    file.hunks.append(hunk)
    if not is_in_order or old_number != hunk.old_start + old_count or new_number != hunk.new_start + new_count:
        file.is_cut = True


def _parse_line(line: str, old_number: int, new_number: int) -> PatchLine:
    if line.startswith("+"):
        return PatchLine("added", None, new_number, line[1:])
    if line.startswith("-"):
        return PatchLine("deleted", old_number, None, line[1:])
    return PatchLine("same", old_number, new_number, line.removeprefix(" "))


def _add_note(line: PatchLine, note: str) -> PatchLine:
    notes = f"{line.note}. {note}" if line.note else note
    return line._replace(note=notes[:NOTE_LENGTH_MAX])


def _is_type_change(first: PatchFile, second: PatchFile) -> bool:
    """Return whether two patches turn a file into a link, for example. Git shows a deletion and an addition."""
    is_same_file = first.path == second.path and first.commit_index == second.commit_index
    return is_same_file and first.status == "deleted" and second.status == "added"


def _join_type_change(deletion: PatchFile, addition: PatchFile) -> None:
    deletion.status = "modified"
    deletion.blob = addition.blob
    deletion.notes += addition.notes
    deletion.hunks += addition.hunks
    deletion.is_binary |= addition.is_binary
    deletion.is_cut |= addition.is_cut
    deletion.is_condensed |= addition.is_condensed
