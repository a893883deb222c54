"""`claudebench data audit`: read, verify and export the audit log. All commands need the operator token.

Each workspace's rows form a hash chain: a row's hash covers the previous row. The head records where the chain ends.
"""

from __future__ import annotations

import os
import stat
import sys
from contextlib import contextmanager
from time import sleep
from typing import TYPE_CHECKING, Any, Literal, NamedTuple, NotRequired, TypedDict

import click
from click.exceptions import Exit

from claudebench.base.machine.caller_name import describe_caller
from claudebench.cli import output
from claudebench.cli.commands.record import each_workspace
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import PATH, example, json_option, server_options, with_client
from claudebench.cli.parsing.request_options import RequestCommand, add_commands
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path
    from typing import TextIO

    from claudebench.cli.client import TerminalClient

POLL_EVERY_S = 0.5
PAGE_SIZE = 1000
VERIFY_ROWS_MAX = 20_000
EXIT_TAMPERED = 1
COLUMNS = ("row", "time", "action", "subject", "actor", "role", "outcome", "detail")


class ChainSummary(TypedDict):
    """The verified part of one workspace's hash chain, as `--json` prints it."""

    workspace: str
    rows: int
    last: int  # sequence number of the last row
    head: NotRequired[dict[str, Any]]  # absent if the end of the chain is unknown


class VerifiedChain(NamedTuple):
    """One workspace's hash chain and the problems found in it."""

    summary: ChainSummary
    findings: list[dict[str, Any]]


class AuditVerdict(NamedTuple):
    """The result of `data audit verify` for all the workspaces that it checked."""

    intact: bool
    rows: int
    findings: list[dict[str, Any]]
    chains: list[ChainSummary]


app = create_group("audit", "claudebench data audit verify")

add_commands(
    app,
    RequestCommand(
        name="accept",
        command="audit.accept",
        request_type="claudebench.core.domains.audit.model:AuditAcceptRequest",
        help="Accept the audit log as it is and clear the alarm. The findings are recorded in an event.",
        example="claudebench data audit accept --reason 'restored the table from the night before'",
    ),
)


@app.command(epilog=example("claudebench data audit verify --file audit.jsonl --key audit.key"))
@click.option("--file", type=PATH, help="Verify this exported file instead of the server.")
@click.option("--key", type=PATH, help="Key for --file: `audit.key` in the data directory.")
@server_options
@json_option
def verify(file: Path | None, key: Path | None, json: bool, **server: Any) -> None:
    """Verify the hash chain of the audit log.

    Checks all workspaces, unless you name one. Lists missing and changed rows. Exits with 1 if there are any.
    """
    # `server` holds the connection options, such as --url and --workspace.
    if (file is None) != (key is None):
        raise SettingsError("--file and --key must be given together: an exported file and the key that signed it")
    if file and key:
        chains = [_verify_file(file.expanduser(), key.expanduser())]
    else:
        chains = [_verify_server(client) for client in each_workspace(server)]
    findings = []
    for chain in chains:
        findings += [{"workspace": chain.summary["workspace"], **finding} for finding in chain.findings]
    verdict = AuditVerdict(
        intact=all(finding["kind"] == "unchecked" for finding in findings),
        rows=sum(chain.summary["rows"] for chain in chains),
        findings=findings,
        chains=[chain.summary for chain in chains],
    )
    if json:
        output.print_json(verdict._asdict())
    else:
        _print_verdict(verdict)
    if not verdict.intact:
        raise Exit(EXIT_TAMPERED)


def _verify_server(client: TerminalClient) -> VerifiedChain:
    """Have the server verify the chain of the client's workspace, page by page."""
    # Where verification continues: after this row, whose MAC links the next row to the chain.
    position: dict[str, Any] = {"afterSeq": 0, "mac": ""}
    rows = 0
    findings = []
    with output.progress("rows") as report:
        while True:
            page = client.call("audit.verify", limit=VERIFY_ROWS_MAX, **position)
            rows += page["rows"]
            findings += page["findings"]
            report(rows, page["last"])
            if "next" not in page:
                break
            position = page["next"]
    summary = ChainSummary(workspace=client.workspace, rows=rows, last=page["last"])
    if "head" in page:
        summary["head"] = page["head"]
    return VerifiedChain(summary, findings)


def _verify_file(file: Path, key: Path) -> VerifiedChain:
    """Verify the hash chain in an exported file with the audit keys in the file `key`. No server is needed."""
    import msgspec

    from claudebench.core.domains.audit.export import verify_file
    from claudebench.core.domains.audit.keys import read_keys

    with output.progress("rows") as report:
        chain = verify_file(file, read_keys(key), report)
    findings = msgspec.to_builtins(chain.findings())
    summary = ChainSummary(workspace=chain.workspace, rows=chain.row_count, last=chain.last_seq)
    if chain.head:
        summary["head"] = msgspec.to_builtins(chain.head)
    return VerifiedChain(summary, findings)


def _print_verdict(verdict: AuditVerdict) -> None:
    """Print whether the audit log is intact, and the findings. Each finding covers the rows from `seq` to `to`."""
    unchecked = [finding for finding in verdict.findings if finding["kind"] == "unchecked"]
    unchecked_rows = sum(finding["to"] - finding["seq"] + 1 for finding in unchecked)
    if not verdict.intact:
        intact = "NO"
    elif unchecked_rows:
        intact = f"yes, except {unchecked_rows} rows that cannot be verified"
    else:
        intact = "yes"
    output.print_fields({"intact": intact, "workspaces": len(verdict.chains), "rows": verdict.rows})
    if any(chain["rows"] and "head" not in chain for chain in verdict.chains):
        output.print_note("the end of the chain is not known: rows removed at the end would not be detected")
    if verdict.findings:
        rows = (
            (finding["workspace"], finding["kind"], finding["seq"], finding["to"], finding["message"])
            for finding in verdict.findings
        )
        output.print_table(("workspace", "finding", "from row", "to row", "message"), rows)


@app.command(epilog=example("claudebench data audit tail --follow"))
@click.option("--count", type=click.IntRange(1, PAGE_SIZE), default=20, show_default=True, help="Number of rows.")
@click.option("--follow", is_flag=True, help="Print new rows until interrupted.")
@with_client
@click.option("--json", is_flag=True, help="Print one JSON object per line.")
def tail(client: TerminalClient, count: int, follow: bool, json: bool) -> None:
    """Print the newest rows of the audit log."""
    page = client.call("audit.tail", limit=count)
    if not json:
        output.print_table(COLUMNS, map(_row_cells, page["rows"]))
    while True:
        if json:
            for row in page["rows"]:
                output.print_json(row)
        if not follow:
            return
        try:
            page = _wait_for_rows(client, page["nextAfterSeq"])
        except KeyboardInterrupt:
            return
        if not json:
            output.print_rows(map(_row_cells, page["rows"]))


def _wait_for_rows(client: TerminalClient, after: int) -> dict[str, Any]:
    """Poll until the audit log has rows after the sequence number `after`, and return their first page."""
    while True:
        page = client.call("audit.tail", afterSeq=after, limit=PAGE_SIZE)
        if page["rows"]:
            return dict(page)
        sleep(POLL_EVERY_S)


def _row_cells(row: dict[str, Any]) -> tuple[Any, ...]:
    by = describe_caller(row)
    return row["seq"], row["at"], row["action"], row["subject"], by, row["role"], row["outcome"], row["detail"]


@app.command(epilog=example("claudebench data audit export --out audit.jsonl"))
@click.option("--out", type=PATH, help="Output file [default: standard output].")
@click.option(
    "--format",
    "form",
    type=click.Choice(["jsonl", "csv"]),
    default="jsonl",
    show_default=True,
    help="Output format. Only jsonl includes the head of the chain.",
)
@with_client
def export(client: TerminalClient, out: Path | None, form: Literal["jsonl", "csv"]) -> None:
    """Export the audit log with its hash chain.

    The file can be verified without a server, with the audit key.
    """
    import msgspec

    from claudebench.core.domains.audit.export import AuditExporter
    from claudebench.core.domains.audit.hash_chain import AuditChainState, AuditRow

    newest = client.call("audit.tail", limit=1)
    head = newest.get("head")
    state = msgspec.convert(newest, AuditChainState)
    with _open_output(out) as file, output.progress("rows") as report:
        exporter = AuditExporter(file, form, newest["workspace"], state)
        after = 0
        # Stop at the head that was read above, so that the file matches it even if rows are added meanwhile.
        last = head["seq"] if head else None
        while last is None or after < last:
            page = client.call("audit.tail", afterSeq=after, limit=PAGE_SIZE)
            rows = [row for row in msgspec.convert(page["rows"], list[AuditRow]) if last is None or row.seq <= last]
            exporter.write(rows)
            if not rows:
                return
            after = page["nextAfterSeq"]
            report(after, last)


@contextmanager
def _open_output(out: Path | None) -> Iterator[TextIO]:
    """Open the export file so that only its owner can read it. Without a path, yield standard output."""
    if out is None:
        yield sys.stdout
        return
    fd = os.open(out.expanduser(), os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(fd, "w", encoding="utf-8", newline="") as file:
        if stat.S_ISREG(os.fstat(fd).st_mode):
            os.fchmod(fd, 0o600)
        yield file
