"""`claudebench data audit`: read, verify and export the audit log. All commands need the operator token.

Each workspace's rows form a hash chain: a row's hash covers the previous row. The head records where the chain ends.
"""

from __future__ import annotations

import os
import stat
import sys
from contextlib import contextmanager
from time import sleep
from typing import TYPE_CHECKING, Any, Literal, NamedTuple

import click
from click.exceptions import Exit

from claudebench.base.machine.caller_name import describe_caller
from claudebench.cli import output
from claudebench.cli.commands.record import each_workspace
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import PATH, example, json_option, server_options, with_client
from claudebench.cli.parsing.request_options import RequestCommand, add_commands
from claudebench.cli.parsing.result_types import results
from claudebench.errors import SettingsError

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path
    from typing import TextIO

    from claudebench.cli.client import CommandReply, TerminalClient
    from claudebench.client.generated.types import AuditFinding, AuditHead, AuditPage, AuditRow

POLL_EVERY_S = 0.5
PAGE_SIZE = 1000
VERIFY_ROWS_MAX = 20_000
EXIT_TAMPERED = 1
COLUMNS = ("row", "time", "action", "subject", "actor", "role", "outcome", "detail")


class ChainSummary(NamedTuple):
    """The verified part of one workspace's hash chain."""

    workspace: str
    rows: int
    last: int  # sequence number of the last row
    head: AuditHead | None  # None if the end of the chain is unknown

    def to_json(self) -> dict[str, Any]:
        head = {"head": output.list_fields(self.head)} if self.head else {}
        return {"workspace": self.workspace, "rows": self.rows, "last": self.last, **head}


class VerifiedChain(NamedTuple):
    """One workspace's hash chain and the problems found in it."""

    summary: ChainSummary
    findings: list[AuditFinding]


class AuditVerdict(NamedTuple):
    """The result of `data audit verify` for all the workspaces that it checked."""

    intact: bool
    rows: int
    findings: list[tuple[str, AuditFinding]]  # each with its workspace
    chains: list[ChainSummary]

    def to_json(self) -> dict[str, Any]:
        findings = [{"workspace": workspace, **output.list_fields(finding)} for workspace, finding in self.findings]
        return self._asdict() | {"findings": findings, "chains": [chain.to_json() for chain in self.chains]}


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
    findings = [(chain.summary.workspace, finding) for chain in chains for finding in chain.findings]
    verdict = AuditVerdict(
        intact=all(finding.kind == "unchecked" for _, finding in findings),
        rows=sum(chain.summary.rows for chain in chains),
        findings=findings,
        chains=[chain.summary for chain in chains],
    )
    if json:
        output.print_json(verdict.to_json())
    else:
        _print_verdict(verdict)
    if not verdict.intact:
        raise Exit(EXIT_TAMPERED)


def _verify_server(client: TerminalClient) -> VerifiedChain:
    """Have the server verify the chain of the client's workspace, page by page."""
    # Where verification continues: after this row, whose MAC links the next row to the chain.
    position = results.AuditCursor(after_seq=0, mac="")
    rows = 0
    findings = []
    with output.progress("rows") as report:
        while True:
            page = client.audit.verify(limit=VERIFY_ROWS_MAX, after_seq=position.after_seq, mac=position.mac)
            rows += page.rows
            findings += page.findings
            report(rows, page.last)
            if not page.next:
                break
            position = page.next
    summary = ChainSummary(workspace=client.workspace, rows=rows, last=page.last, head=page.head)
    return VerifiedChain(summary, findings)


def _verify_file(file: Path, key: Path) -> VerifiedChain:
    """Verify the hash chain in an exported file with the audit keys in the file `key`. No server is needed."""
    from msgspec import convert

    from claudebench.core.domains.audit.export import verify_file
    from claudebench.core.domains.audit.keys import read_keys

    with output.progress("rows") as report:
        chain = verify_file(file, read_keys(key), report)
    findings = convert(chain.findings(), list[results.AuditFinding], from_attributes=True)
    head = convert(chain.head, results.AuditHead, from_attributes=True) if chain.head else None
    summary = ChainSummary(workspace=chain.workspace, rows=chain.row_count, last=chain.last_seq, head=head)
    return VerifiedChain(summary, findings)


def _print_verdict(verdict: AuditVerdict) -> None:
    """Print whether the audit log is intact, and the findings. Each finding covers the rows from `seq` to `to`."""
    unchecked = [finding for _, finding in verdict.findings if finding.kind == "unchecked"]
    unchecked_rows = sum(finding.to - finding.seq + 1 for finding in unchecked)
    if not verdict.intact:
        intact = "NO"
    elif unchecked_rows:
        intact = f"yes, except {unchecked_rows} rows that cannot be verified"
    else:
        intact = "yes"
    output.print_fields({"intact": intact, "workspaces": len(verdict.chains), "rows": verdict.rows})
    if any(chain.rows and not chain.head for chain in verdict.chains):
        output.print_note("the end of the chain is not known: rows removed at the end would not be detected")
    if verdict.findings:
        rows = (
            (workspace, finding.kind, finding.seq, finding.to, finding.message)
            for workspace, finding in verdict.findings
        )
        output.print_table(("workspace", "finding", "from row", "to row", "message"), rows)


@app.command(epilog=example("claudebench data audit tail --follow"))
@click.option("--count", type=click.IntRange(1, PAGE_SIZE), default=20, show_default=True, help="Number of rows.")
@click.option("--follow", is_flag=True, help="Print new rows until interrupted.")
@with_client
@click.option("--json", is_flag=True, help="Print one JSON object per line.")
def tail(client: TerminalClient, count: int, follow: bool, json: bool) -> None:
    """Print the newest rows of the audit log."""
    page = client.fetch(lambda server: server.audit.tail(limit=count))
    if not json:
        output.print_table(COLUMNS, map(_row_cells, page.result.rows))
    while True:
        if json:
            for row in page.items(lambda result: result.rows):
                output.print_json(row.json)
        if not follow:
            return
        try:
            page = _wait_for_rows(client, page.result.next_after_seq)
        except KeyboardInterrupt:
            return
        if not json:
            output.print_rows(map(_row_cells, page.result.rows))


def _wait_for_rows(client: TerminalClient, after: int) -> CommandReply[AuditPage]:
    """Poll until the audit log has rows after the sequence number `after`, and return their first page."""
    while True:
        page = client.fetch(lambda server: server.audit.tail(after_seq=after, limit=PAGE_SIZE))
        if page.result.rows:
            return page
        sleep(POLL_EVERY_S)


def _row_cells(row: AuditRow) -> tuple[Any, ...]:
    by = describe_caller(row.actor, row.member, row.machine, row.address)
    return row.seq, row.at, row.action, row.subject, by, row.role, row.outcome, row.detail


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
    from msgspec import convert, to_builtins

    from claudebench.core.domains.audit import hash_chain
    from claudebench.core.domains.audit.export import AuditExporter

    newest = client.audit.tail(limit=1)
    head = newest.head
    state = convert(to_builtins(newest), hash_chain.AuditChainState)
    with _open_output(out) as file, output.progress("rows") as report:
        exporter = AuditExporter(file, form, newest.workspace, state)
        after = 0
        # Stop at the head that was read above, so that the file matches it even if rows are added meanwhile.
        last = head.seq if head else None
        while last is None or after < last:
            page = client.audit.tail(after_seq=after, limit=PAGE_SIZE)
            rows = [row for row in page.rows if last is None or row.seq <= last]
            exporter.write(convert(to_builtins(rows), list[hash_chain.AuditRow]))
            if not rows:
                return
            after = page.next_after_seq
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
