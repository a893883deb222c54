"""The tool calls of one session. No two are equal, also across rounds, so that no cache answers them."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from itertools import cycle
from typing import TYPE_CHECKING, Literal

from tests.clients.agents import shell
from tests.support.git import git

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.clients.scripted_apis import Call

Kind = Literal["warm-up", "shell", "read", "edit", "cpu"]
FILE_BYTES = range(300, 4000)
NOTES = "benchmark-notes.txt"
WARM_UP_CALLS = 3
# Each can write, so undo needs a snapshot. Every second one changes a file. The marker is in the output only.
COMMANDS = (
    "wc -l {file} >> {notes} && printf 'ran-%s\\n' {tag}",
    "sh ./benchmark-check.sh {file} {tag} 2>&1 | tail -n 5",
    "sed -i '1s/.*/{tag}/' {notes}; head -n 1 {notes} | sed 's/^/ran-/'",
    "mkdir -p out-{tag} && rmdir out-{tag} && MODE=fast sh ./benchmark-check.sh {file} {tag}",
    "grep -c -E 'import|the' {file} | tee -a {notes}; printf 'ran-%s\\n' {tag}",
    "cp {file} {tag}.bak && cmp {file} {tag}.bak && rm {tag}.bak && printf 'ran-%s\\n' {tag}",
)
CHECK_SCRIPT = 'test -s "$1" && echo "ran-$2"\n'


@dataclass(frozen=True, slots=True)
class PlannedCall:
    """A tool call. It has run if `proof` is in its result, or in the file `edited` if there is one."""

    kind: Kind
    call: Call
    proof: str
    changes_files: bool = False
    edited: Path | None = None


def plan_session(client: str, repository: Path, session: str, calls: int) -> list[PlannedCall]:
    """Prepare the checkout, and return `calls` shell calls, a third as many reads and edits, and the CPU's calls."""
    git(repository, "checkout", "--", ".")
    (repository / NOTES).write_text("notes\n")
    (repository / "benchmark-check.sh").write_text(CHECK_SCRIPT)
    files = _choose_files(repository, max(calls // 3, 1))

    def plan_commands(kind: Kind, count: int) -> Iterator[PlannedCall]:
        for number, file, template in zip(range(count), cycle(files), cycle(COMMANDS)):
            tag = f"{session}-{kind}-{number}"
            line = template.format(file=shlex.quote(str(file.relative_to(repository))), notes=NOTES, tag=tag)
            yield PlannedCall(kind, shell(client, line), f"ran-{tag}", changes_files="{notes}" in template)

    plan = [*plan_commands("warm-up", WARM_UP_CALLS), *plan_commands("shell", calls)]
    for number, file in enumerate(files):
        old = f"# draft {session}-{number}"
        new = f"# final {session}-{number}"
        file.write_bytes(f"{old}\n".encode() + file.read_bytes())
        plan.append(PlannedCall("read", _read(client, file), old))
        plan.append(PlannedCall("edit", _edit(client, file, old, new), new, changes_files=True, edited=file))
    return [*plan, *plan_commands("cpu", calls)]


def _choose_files(repository: Path, count: int) -> list[Path]:
    names = git(repository, "ls-files", "-z", "*.py", "*.md", "*.js", "*.ts", "*.go", "*.rs", "*.c").split("\0")
    paths = [repository / name for name in names if "/" in name and not name.startswith(".")]
    files = [path for path in paths if not path.is_symlink() and path.stat().st_size in FILE_BYTES]
    if not files:
        raise SystemExit("the checkout has no small source files; choose another with --checkout")
    return files[:: max(len(files) // count, 1)][:count]


def _read(client: str, file: Path) -> Call:
    path = str(file)
    calls: dict[str, Call] = {
        "claude-code": ("Read", {"file_path": path}),
        "codex": shell("codex", f"sed -n '1,200p' {shlex.quote(path)}"),  # it has no tool for reading
        "gemini": ("read_file", {"file_path": path}),
        "opencode": ("read", {"filePath": path}),
        "opencode2": ("read", {"path": path}),
        "copilot": ("view", {"path": path}),
    }
    return calls[client]


def _edit(client: str, file: Path, old: str, new: str) -> Call:
    path = str(file)
    patch = f"*** Begin Patch\n*** Update File: {path}\n@@\n-{old}\n+{new}\n*** End Patch"
    calls: dict[str, Call] = {
        "claude-code": ("Edit", {"file_path": path, "old_string": old, "new_string": new}),
        "codex": shell("codex", f"apply_patch <<'EOF'\n{patch}\nEOF"),
        "gemini": ("replace", {"file_path": path, "old_string": old, "new_string": new, "instruction": "finish it"}),
        "opencode": ("edit", {"filePath": path, "oldString": old, "newString": new}),
        "opencode2": ("edit", {"path": path, "oldString": old, "newString": new}),
        "copilot": ("edit", {"path": path, "old_str": old, "new_str": new}),
    }
    return calls[client]
