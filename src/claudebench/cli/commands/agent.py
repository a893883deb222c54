"""`claudebench halt` and `claudebench resume`: the emergency stop for agents."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from claudebench.cli import output
from claudebench.cli.screen.pages import shorten_workspaces
from claudebench.cli.session_headers import person_name
from claudebench.core.telemetry.timestamps import format_duration

if TYPE_CHECKING:
    from claudebench.cli.client import Client


def halt(client: Client, reason: str, workspace: str, *, json: bool) -> None:
    """Halt the agents, and name those that send no hooks: their tool calls cannot be denied."""
    answer = client.call("agent.halt", reason=reason, workspace=workspace)
    if json:
        output.print_json(answer)
        return
    sessions = client.call("session.list", allWorkspaces=True)["sessions"]
    halted = {each["workspace"] for each in answer["halts"]}
    agents = [each for each in sessions if each["state"] != "ended" and each["agent"] != person_name()]
    concerned = [each for each in agents if halted & {"", each["workspace"]}]
    places = shorten_workspaces(each["workspace"] for each in concerned)
    named = [(f"{each['instanceId']} ({places[each['workspace']]})", each["guarded"]) for each in concerned]
    guarded = ", ".join(name for name, is_guarded in named if is_guarded)
    output.print_text(f"halted: {guarded or 'no agent with hooks is running, and new ones are halted too'}")
    for name, is_guarded in named:
        if not is_guarded:
            output.print_note(f"{name} sends no hooks, so stop it yourself; see: claudebench doctor")
    _print_unconfirmed(answer)
    output.print_note(f"to let them work again: {resume_command(workspace)}")


def resume(client: Client, workspace: str, *, json: bool) -> None:
    halts = client.call("agent.list_halts")["halts"]
    answer = client.call("agent.resume", workspace=workspace)
    if json:
        output.print_json(answer)
        return
    left = {each["workspace"] for each in answer["halts"]}
    ended = [each for each in halts if each["workspace"] not in left]
    if "" in left:
        output.print_text("the agents are still halted")
    else:
        output.print_text("the agents can work again; ask each one to continue" if ended else "no agent was halted")
    for each in ended if len(ended) > 1 else ():  # another person may have begun it
        output.print_note(f"this ended the halt of {halted_agents(each['workspace'])}: {each['reason']}")
    for each in answer["halts"]:
        output.print_note(describe_halt(each))
    _print_unconfirmed(answer)
    if paused := client.call("system.health").get("paused"):
        output.print_note(
            f"webhooks, subscribers and schedules are paused ({paused}); see: claudebench delivery resume"
        )


def describe_halt(halt: dict[str, Any]) -> str:
    """Return one line about a halt and how to end it."""
    agents, since = halted_agents(halt["workspace"]), format_duration(halt["ageMs"])
    return f"{agents} have been halted for {since}: {halt['reason']}; to end this: {resume_command(halt['workspace'])}"


def halted_agents(workspace: str) -> str:
    return f"the agents of {workspace}" if workspace else "all agents"


def resume_command(workspace: str) -> str:
    return f"claudebench resume --workspace {workspace}" if workspace else "claudebench resume"


def _print_unconfirmed(answer: dict[str, Any]) -> None:
    for url in answer["unconfirmed"]:
        output.print_note(f"the server {url} did not confirm this; it follows as soon as it reaches the store")
