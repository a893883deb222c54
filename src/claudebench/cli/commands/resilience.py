"""`claudebench circuit`: the circuit breakers of the commands."""

from __future__ import annotations

from typing import Any

from claudebench.cli import output
from claudebench.cli.parsing.groups import create_app
from claudebench.cli.parsing.request_options import RequestCommand, add_commands

MODEL = "claudebench.domains.resilience.model"
COLUMNS = ("circuit", "state", "failures", "next probe", "cause")


def print_circuits(answer: dict[str, Any]) -> None:
    output.print_table(COLUMNS, map(_circuit_row, answer["circuits"]))


def _circuit_row(circuit: dict[str, Any]) -> tuple[Any, ...]:
    probe = f"in {circuit['probeInMs'] / 1000:.0f} s" if "probeInMs" in circuit else ""
    return circuit["circuit"], circuit["state"], circuit.get("failures", 0), probe, circuit.get("cause")


app = create_app()

add_commands(
    app,
    RequestCommand(
        name="list",
        command="circuit.list",
        request_type=f"{MODEL}:CircuitList",
        help="Show the circuits with failures, and the connection to the store.",
        example="claudebench circuit list",
        changes=False,
        show=print_circuits,
    ),
    RequestCommand(
        name="trip",
        command="circuit.trip",
        request_type=f"{MODEL}:CircuitTrip",
        help="Open a circuit: all servers refuse its calls for a time. Needs the operator token.",
        example="claudebench circuit trip task.create --for 10m",
        arguments=("circuit",),
        show=lambda answer: print_circuits({"circuits": [answer]}),
    ),
    RequestCommand(
        name="reset",
        command="circuit.reset",
        request_type=f"{MODEL}:CircuitReset",
        help="Close a circuit: all servers admit its calls at once. Needs the operator token.",
        example="claudebench circuit reset task.create",
        arguments=("circuit",),
        show=lambda answer: print_circuits({"circuits": [answer]}),
    ),
)
