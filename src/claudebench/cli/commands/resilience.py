"""`claudebench server circuit` and `claudebench server limit`: the circuit breakers and rate limits of the commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_group
from claudebench.cli.parsing.request_options import RequestCommand, add_commands
from claudebench.cli.parsing.result_types import results

if TYPE_CHECKING:
    from claudebench.client.generated.types import CircuitInfo, CircuitPage, CommandLimits, LimitPage

MODEL = "claudebench.core.domains.resilience.model"
CIRCUIT_COLUMNS = ("circuit", "state", "failures", "next probe", "cause")

LIMIT_COLUMNS = ("command", "limit", "burst", "for", "source", "refused", "callers refused most")

SHARED_BY = {"caller": "each caller", "command": "all callers", "server": "each server"}


def print_circuits(answer: CircuitPage) -> None:
    output.print_table(CIRCUIT_COLUMNS, map(_circuit_row, answer.circuits))


def _circuit_row(circuit: CircuitInfo) -> tuple[Any, ...]:
    probe = f"in {circuit.probe_in_ms / 1000:.0f} s" if circuit.probe_in_ms is not None else ""
    return circuit.circuit, circuit.state, circuit.failures, probe, circuit.cause


circuit_group = create_group("circuit", "claudebench server circuit list")

add_commands(
    circuit_group,
    RequestCommand(
        name="list",
        command="circuit.list",
        request_type=f"{MODEL}:CircuitList",
        result_type=lambda: results.CircuitPage,
        help="Show the circuits with failures, and the connection to the store.",
        example="claudebench server circuit list",
        changes=False,
        show=print_circuits,
    ),
    RequestCommand(
        name="trip",
        command="circuit.trip",
        request_type=f"{MODEL}:CircuitTrip",
        result_type=lambda: results.CircuitInfo,
        help="Open a circuit: all servers refuse its calls for a time. Needs the operator token.",
        example="claudebench server circuit trip task.create --for 10m",
        arguments=("circuit",),
        show=lambda circuit: print_circuits(results.CircuitPage(circuits=[circuit])),
    ),
    RequestCommand(
        name="reset",
        command="circuit.reset",
        request_type=f"{MODEL}:CircuitReset",
        result_type=lambda: results.CircuitInfo,
        help="Close a circuit: all servers admit its calls at once. Needs the operator token.",
        example="claudebench server circuit reset task.create",
        arguments=("circuit",),
        show=lambda circuit: print_circuits(results.CircuitPage(circuits=[circuit])),
    ),
)


def print_limits(answer: LimitPage) -> None:
    output.print_table(LIMIT_COLUMNS, (row for command in answer.commands for row in _limit_rows(command)))
    if not answer.enabled:
        output.print_note("this server runs with --limits off, so it applies none of these limits")


def _limit_rows(command: CommandLimits) -> list[tuple[Any, ...]]:
    """Return a table row for each of a command's rate limits, or one row with "off" if it has none."""
    refused = command.refused
    callers = ", ".join(f"{caller} ({count})" for caller, count in refused.items())
    shared_cells = command.source, sum(refused.values()), callers
    if not command.limits:
        return [(command.command, "off", None, "", *shared_cells)]
    return [
        (command.command, rule.rate, rule.burst, SHARED_BY.get(rule.key, rule.key), *shared_cells)
        for rule in command.limits
    ]


limit_group = create_group("limit", "claudebench server limit set task.create 50/s --burst 500")

add_commands(
    limit_group,
    RequestCommand(
        name="list",
        command="limit.list",
        request_type=f"{MODEL}:LimitList",
        result_type=lambda: results.LimitPage,
        help="Show the rate limits, and the callers that they have refused.",
        example="claudebench server limit list --command task.create",
        changes=False,
        show=print_limits,
    ),
    RequestCommand(
        name="set",
        command="limit.set",
        request_type=f"{MODEL}:LimitSet",
        result_type=lambda: results.CommandLimits,
        help="Set the rate limit of a command in this workspace. Needs the operator token.",
        example="claudebench server limit set task.create 50/s --burst 500",
        arguments=("command", "rate"),
        show=lambda answer: output.print_table(LIMIT_COLUMNS, _limit_rows(answer)),
    ),
)
