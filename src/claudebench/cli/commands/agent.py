"""`claudebench agent`, and the emergency stop for agents: `claudebench halt` and `claudebench resume`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from claudebench.cli import output
from claudebench.cli.caller import author_name, person_name
from claudebench.cli.parsing.groups import create_group, lazy
from claudebench.cli.parsing.options import example, json_option, token_file_option, url_option, with_global_client
from claudebench.cli.parsing.request_options import RequestCommand, add_commands
from claudebench.cli.screen.pages import (
    NOT_GUARDED,
    describe_activity,
    describe_halt,
    halted_agents,
    name_agent,
    read_identity,
    read_pauses,
    resume_command,
    short_names,
)
from claudebench.core.telemetry.timestamps import format_duration
from claudebench.known_agents import KNOWN_AGENTS
from claudebench.machine.workspace import without_hash

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient

COLUMNS = ("name", "program", "workspace", "state", "last seen", "task", "activity")
_workspace_option = click.option("--workspace", metavar="NAME", default="", help="Only the agents of this workspace.")
app = create_group("agent", "claudebench agent list")


@app.command("list", epilog=example("claudebench agent list"))
@_workspace_option
@url_option
@token_file_option
@json_option
def list_(url: str, workspace: str, token_file: Any, json: bool) -> None:
    """List the agents of all repositories, and what each one does."""
    from claudebench.cli.client import AGENTS_MAX, connect

    client = connect(url, workspace or None, token_file)
    found = client.call("session.list", allWorkspaces=not workspace, limit=AGENTS_MAX)["sessions"]
    agents = [each for each in found if each["agent"] != person_name()]
    if json:
        output.print_json({"agents": agents})
    elif agents:
        places = short_names(client, agents)
        halts = client.call("agent.list_halts")["halts"]
        for each in agents:
            if each["state"] != "ended" and _is_halted(each, halts):
                each["state"] = "halted"
        output.print_table(COLUMNS, (_agent_row(each, places[each["workspace"]]) for each in agents), fold=2)
    else:
        output.print_note("no agent is running; open one in a repository, or connect yours first: claudebench init")


add_commands(
    app,
    RequestCommand(
        name="message",
        command="session.send_message",
        request_type="claudebench.domains.sessions.tool_model:SendMessageRequest",
        help="Write to an agent while it works. The text is also a comment on its task.",
        example='claudebench agent message claude-1 "Leave auth.py to me"',
        arguments=("to", "text"),
        hidden=("instanceId", "by"),
        joins_words=True,
        show=lambda answer: output.print_note(answer["hint"]),
        in_session=True,
        names_agent="to",
        defaults=lambda: {"instanceId": author_name()},
    ),
)


def _is_halted(agent: dict[str, Any], halts: list[dict[str, Any]]) -> bool:
    members = {None, agent.get("person")}
    return any(each["workspace"] in {"", agent["workspace"]} and each.get("member") in members for each in halts)


def _agent_row(agent: dict[str, Any], workspace: str) -> tuple[str, ...]:
    known = KNOWN_AGENTS.get(agent["agent"])
    task = agent.get("task")
    state = agent["state"] if agent["guarded"] or agent["state"] == "ended" else NOT_GUARDED
    seen = f"{format_duration(agent['seenMs'])} ago" if "seenMs" in agent else ""
    work = f"{task['id']} {task['text']}" if task else ""
    return (
        name_agent(agent),
        known.title if known else agent["agent"],
        workspace,
        state,
        seen,
        work,
        describe_activity(agent),
    )


@click.command(epilog=example('claudebench halt "wrong branch, wait for me"'))
@click.argument("reason", nargs=-1, help="What the agents read.")
@_workspace_option
@with_global_client
@json_option
def halt(client: TerminalClient, reason: tuple[str, ...], workspace: str, json: bool) -> None:
    """Stop all agents at once, until you run `claudebench resume`.

    Every tool call is denied. Commands that already run continue. Tasks keep their owners, and nobody gets a new one.
    A member of a shared server stops only their own agents.
    """
    answer = client.call("agent.halt", reason=" ".join(reason), workspace=workspace)
    if json:
        output.print_json(answer)
        return
    who = read_identity(client)
    sessions = client.call("session.list", allWorkspaces=True)["sessions"]
    sessions = [each for each in sessions if not who.is_guest or each.get("person") == who.member]
    halted = {each["workspace"] for each in answer["halts"]}
    agents = [each for each in sessions if each["state"] != "ended" and each["agent"] != person_name()]
    concerned = [each for each in agents if _is_halted(each, answer["halts"])]
    places = short_names(client, concerned)
    named = [(f"{each['instanceId']} ({places[each['workspace']]})", each["guarded"]) for each in concerned]
    guarded = ", ".join(name for name, is_guarded in named if is_guarded)
    output.print_text(f"halted: {guarded or 'no agent with hooks is running, and new ones are halted too'}")
    for name, is_guarded in named:
        if not is_guarded:
            output.print_note(f"{name} sends no hooks, so stop it yourself; see: claudebench doctor")
    for other in {each["workspace"] for each in agents if without_hash(each["workspace"]) == workspace} - halted:
        output.print_note(f"{other} is another workspace; to halt its agents: claudebench halt --workspace {other}")
    _print_unconfirmed(answer)
    output.print_note(f"to let them work again: {resume_command(workspace)}")


@click.command(epilog=example("claudebench resume"))
@_workspace_option
@click.option("--member", metavar="NAME", default="", help="End the halt that this member of a shared server began.")
@with_global_client
@json_option
def resume(client: TerminalClient, workspace: str, member: str, json: bool) -> None:
    """Let the agents work again after `claudebench halt`, and end the pauses of workers."""
    halts = client.call("agent.list_halts")["halts"]
    answer = client.call("agent.resume", workspace=workspace, member=member)
    member = member or read_identity(client).member
    pauses = [each for each in read_pauses(client) if each["instanceId"].rpartition("/")[0] == member]
    pauses = [each for each in pauses if workspace in {"", each["workspace"], without_hash(each["workspace"])}]
    for each in pauses:
        client.select_workspace(each["workspace"])
        client.call("instance.set_pause", instanceId=each["instanceId"])
        output.print_note(f"{each['instanceId']} tries again; its pause was: {each['reason']}")
    if json:
        output.print_json(answer)
        return
    left = {(each["workspace"], each.get("member")) for each in answer["halts"]}
    ended = [each for each in halts if (each["workspace"], each.get("member")) not in left]
    if left & {("", None), ("", member)}:
        output.print_text("the agents are still halted")
    elif ended or not pauses:
        output.print_text("the agents can work again; ask each one to continue" if ended else "no agent was halted")
    for each in ended if len(ended) > 1 else ():  # another person may have begun it
        output.print_note(f"this ended the halt of {halted_agents(each['workspace'])}: {each['reason']}")
    for each in answer["halts"]:
        output.print_note(describe_halt(each))
    _print_unconfirmed(answer)
    if paused := client.call("system.health").get("paused"):
        output.print_note(
            f"webhooks, subscribers and schedules are paused ({paused}); see: claudebench event delivery resume"
        )


def _print_unconfirmed(answer: dict[str, Any]) -> None:
    for url in answer["unconfirmed"]:
        output.print_note(f"the server {url} did not confirm this; it follows as soon as it reaches the store")


app.add_command(lazy("lease", "commands.lease", "Show and release the files that agents are changing."))
