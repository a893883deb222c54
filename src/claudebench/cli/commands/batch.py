"""`claudebench coordinate batch`: run a command once for each line of a file."""

from __future__ import annotations

import re
import sys
from codecs import BOM_UTF8
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from time import sleep
from typing import TYPE_CHECKING, Any, NamedTuple

import click
from click.exceptions import Exit

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.options import PATH, example, json_option, with_agent_client
from claudebench.cli.parsing.request_options import RequestCommand, add_commands
from claudebench.cli.parsing.result_types import results
from claudebench.errors import NotFound, SettingsError

if TYPE_CHECKING:
    from collections.abc import Iterator

    from claudebench.cli.client import CommandReply, TerminalClient
    from claudebench.client.generated.types import Batch, BatchList, ItemFailure

MODEL = "claudebench.core.domains.coordination.batches"
ITEMS_MAX = 10_000
# The most bytes and JSON values that one call carries. Both stay below the server's request limits.
CALL_BYTES_MAX = 500_000
CALL_VALUES_MAX = 9_000
POLL_EVERY_S = 0.2
STDIN = Path("-")
ENDED = ("completed", "cancelled")


class BatchLine(NamedTuple):
    """A line of the file: its number, its text and the JSON object in it."""

    number: int
    text: bytes
    item: dict[str, Any]


def print_batch(batch: Batch) -> None:
    output.print_text(describe(batch))
    if batch.failed:
        rows = ((failure.index + 1, describe_failure(failure)) for failure in batch.failed)
        output.print_table(("item", "error"), rows)


def describe(batch: Batch) -> str:
    """Return the progress of a batch as a sentence."""
    failed = f", {batch.items_failed:,} of them failed" if batch.items_failed else ""
    return f"{batch.batch_id} is {batch.state}: {batch.items_processed:,} of {batch.items:,} items{failed}"


def describe_failure(failure: ItemFailure) -> str:
    """Return the error of an item, and whether it may have had an effect."""
    caveat = "" if failure.outcome == "not_done" else " (the item may have had an effect)"
    return f"{failure.message}{caveat}"


def print_batches(answer: BatchList) -> None:
    rows = (
        (
            batch.batch_id,
            batch.state,
            f"{batch.items_processed}/{batch.items}",
            batch.items_failed,
            batch.created_at,
        )
        for batch in answer.batches
    )
    output.print_table(("batch", "state", "items", "failed", "created"), rows)


app = create_group("batch", "claudebench coordinate batch run task.create tasks.jsonl")


@app.command(epilog=example("claudebench coordinate batch run task.create tasks.jsonl"))
@click.argument("method", help="Command to run, such as task.create.")
@click.argument("file", type=PATH, help="File with the parameters of one call in each line, as JSON; - for stdin.")
@click.option("--id", "id_", metavar="NAME", help="Name of the batch [default: made from the file].")
@with_agent_client
@json_option
def run(client: TerminalClient, method: str, file: Path, id_: str | None, json: bool) -> None:
    """Run a command once for each line of a file.

    The server continues when this command is interrupted. Repeating the command never runs a line twice.
    """
    lines = read_lines(file)
    batch_id = id_ or _make_id(method, file, lines)
    if _has_ended(client, batch_id):
        output.print_note(f"the file was run before, as {batch_id}; to run it again, choose another name with --id")
    reply = _send(client, method, batch_id, lines)
    try:
        reply = _wait(client, reply)
    except KeyboardInterrupt:
        output.print_note(f"the batch continues; to stop it, run: claudebench coordinate batch cancel {batch_id}")
        raise
    batch = reply.result
    if json:
        output.print_json(reply.json)
    else:
        output.print_text(describe(batch))
        if batch.failed:
            rows = ((lines[failure.index].number, describe_failure(failure)) for failure in batch.failed)
            output.print_table(("line", "error"), rows)
            output.print_note("to run these lines again, correct them in a new file without the others")
    if batch.items_failed or batch.state != "completed":
        raise Exit(1)


def read_lines(file: Path) -> list[BatchLine]:
    """Return the lines of a file that are not empty.

    Raises:
        SettingsError: a line is not a JSON object, or there are too many lines or none.
    """
    import msgspec

    content = sys.stdin.buffer.read() if file == STDIN else file.expanduser().read_bytes()
    texts = content.removeprefix(BOM_UTF8).splitlines()
    if len(texts) > ITEMS_MAX:
        raise SettingsError(
            f"{file} has more than {ITEMS_MAX:,} lines; split it, for example with: split -l {ITEMS_MAX}"
        )
    lines = []
    for number, text in enumerate(texts, 1):
        if text.strip():
            try:
                lines.append(BatchLine(number, text, msgspec.json.decode(text, type=dict[str, Any])))
            except (msgspec.DecodeError, UnicodeDecodeError) as error:
                raise SettingsError(f"line {number} of {file} is not a JSON object: {error}") from None
    if not lines:
        raise SettingsError(f"{file} is empty; write the parameters of one call into each line, as a JSON object")
    return lines


def _make_id(method: str, file: Path, lines: list[BatchLine]) -> str:
    """Return an id that depends on the content, so that a repeated command continues the same batch."""
    digest = sha256(b"\n".join((method.encode(), *(line.text for line in lines)))).hexdigest()
    name = re.sub(r"[^A-Za-z0-9._-]+", "-", file.stem).strip("._-")[:60]
    return f"{name or 'batch'}-{digest[:12]}"


def _has_ended(client: TerminalClient, batch_id: str) -> bool:
    try:
        return client.batches.get(batch_id).state in ENDED
    except NotFound:
        return False


def _send(client: TerminalClient, method: str, batch_id: str, lines: list[BatchLine]) -> CommandReply[Batch]:
    """Upload the lines in as many calls as needed, and return the batch. It starts when the last line arrives."""

    def upload(items: list[dict[str, Any]], first: int) -> CommandReply[Batch]:
        return client.fetch(
            lambda server: server.system.batch_process(
                batch_id, timeout_ms=0, method=method, items=items, first=first, total=len(lines)
            )
        )

    sent = 0
    for part in _split(lines):
        reply = upload(part, first=sent)
        sent += len(part)
    return reply


def _wait(client: TerminalClient, reply: CommandReply[Batch]) -> CommandReply[Batch]:
    """Wait for the end of a batch, and return it with all failures."""
    batch_id = reply.result.batch_id

    def read(failed_after: int | None = None) -> CommandReply[Batch]:
        return client.fetch(lambda server: server.batches.get(batch_id, failed_after=failed_after))

    with output.progress("items") as report:
        while reply.result.state not in ENDED:
            report(reply.result.items_processed, reply.result.items)
            sleep(POLL_EVERY_S)
            reply = read()
    while len(reply.result.failed) < reply.result.items_failed:
        more = read(failed_after=reply.result.failed[-1].index)
        reply = replace(reply, json=reply.json | {"failed": reply.json["failed"] + more.json["failed"]})
    return reply


def _split(lines: list[BatchLine]) -> Iterator[list[dict[str, Any]]]:
    """Yield the items in parts that fit into one request."""
    part: list[dict[str, Any]] = []
    size = 0
    values = 0
    for line in lines:
        line_values = line.text.count(b",") + 1  # an estimate of the number of JSON values
        would_overflow = size + len(line.text) > CALL_BYTES_MAX or values + line_values > CALL_VALUES_MAX
        if part and would_overflow:
            yield part
            part = []
            size = 0
            values = 0
        part.append(line.item)
        size += len(line.text)
        values += line_values
    yield part


add_commands(
    app,
    RequestCommand(
        name="list",
        command="batch.list",
        request_type="claudebench.core.rpc.empty_request:EmptyRequest",
        result_type=lambda: results.BatchList,
        help="List the 50 newest batches.",
        example="claudebench coordinate batch list",
        changes=False,
        show=print_batches,
    ),
    RequestCommand(
        name="show",
        command="batch.get",
        request_type=f"{MODEL}:BatchStatusRequest",
        result_type=lambda: results.Batch,
        help="Show the progress of a batch and the errors of its items.",
        example="claudebench coordinate batch show import-7",
        arguments=("batchId",),
        changes=False,
        show=print_batch,
    ),
    RequestCommand(
        name="cancel",
        command="batch.cancel",
        request_type=f"{MODEL}:BatchRequest",
        result_type=lambda: results.Batch,
        help="Cancel a batch. A few items may still run.",
        example="claudebench coordinate batch cancel import-7",
        arguments=("batchId",),
        show=print_batch,
    ),
)
