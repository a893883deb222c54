"""`claudebench agent`, and the emergency stop for agents: `claudebench halt` and `claudebench resume`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.base.machine.workspace import without_hash
from claudebench.cli import output
from claudebench.cli.caller import author_name, current_user_name
from claudebench.cli.parsing.groups import create_group, lazy
from claudebench.cli.parsing.options import example, json_option, token_file_option, url_option, with_global_client
from claudebench.cli.parsing.request_options import RequestCommand, add_commands
from claudebench.cli.parsing.result_types import results
from claudebench.cli.screen.pages import (
    NOT_GUARDED,
    describe_activity,
    describe_halt,
    halted_agents,
    name_instance,
    read_identity,
    read_problems,
    resume_command,
    short_names,
)
from claudebench.core.telemetry.timestamps import format_duration

if TYPE_CHECKING:
    from claudebench.cli.client import TerminalClient
    from claudebench.client.generated.types import HaltInfo, HaltResult, SessionInfo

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
    reply = client.fetch(lambda server: server.session.list(all_workspaces=not workspace, limit=AGENTS_MAX))
    agents = [session for session in reply.result.sessions if _is_agent(session)]
    if json:
        sessions = reply.items(lambda result: result.sessions)
        output.print_json({"agents": [session.json for session in sessions if _is_agent(session.result)]})
    elif agents:
        workspace_names = short_names(client, [agent.workspace for agent in agents])
        halts = client.agent.list_halts().halts
        rows = (_agent_row(agent, workspace_names[agent.workspace], halts) for agent in agents)
        output.print_table(COLUMNS, rows, fold=2)
    else:
        output.print_note("no agent is running; open one in a repository, or connect yours first: claudebench init")


add_commands(
    app,
    RequestCommand(
        name="message",
        command="session.send_message",
        request_type="claudebench.agents.domains.sessions.tool_model:SendMessageRequest",
        result_type=lambda: results.DeliveredMessage,
        help="Send a message to a working agent. It is also added as a comment on the agent's task.",
        example='claudebench agent message claude-1 "Leave auth.py to me"',
        arguments=("to", "text"),
        hidden=("instanceId", "by", "relayed"),
        joins_words=True,
        show=lambda answer: output.print_note(answer.hint),
        may_instruct=True,
        names_agent="to",
        defaults=lambda: {"instanceId": author_name()},
    ),
)


def _is_agent(session: SessionInfo) -> bool:
    # The user's own terminal commands also have sessions, whose `agent` is the user's name.
    return session.agent != current_user_name()


def _is_halted(agent: SessionInfo, halts: list[HaltInfo]) -> bool:
    """Return whether any halt covers an agent. A halt without a workspace or a member covers all of them."""
    for active_halt in halts:
        covers_workspace = active_halt.workspace in {"", agent.workspace}
        covers_member = active_halt.member in {None, agent.person}
        if covers_workspace and covers_member:
            return True
    return False


def _agent_row(agent: SessionInfo, workspace: str, halts: list[HaltInfo]) -> tuple[str, ...]:
    known = KNOWN_AGENTS.get(agent.agent)
    task = agent.task
    state: str = agent.state
    if agent.state != "ended" and not agent.guarded:
        state = NOT_GUARDED
    elif agent.state != "ended" and _is_halted(agent, halts):
        state = "halted"
    seen = f"{format_duration(agent.seen_ms)} ago" if agent.seen_ms is not None else ""
    work = f"{task.id} {task.text}" if task else ""
    return (
        name_instance(agent),
        known.title if known else agent.agent,
        workspace,
        state,
        seen,
        work,
        describe_activity(agent),
    )


@click.command(epilog=example('claudebench halt "wrong branch, wait for me"'))
@click.argument("reason", nargs=-1, help="The reason to show to the agents.")
@_workspace_option
@with_global_client
@json_option
def halt(client: TerminalClient, reason: tuple[str, ...], workspace: str, json: bool) -> None:
    """Stop all agents at once, until you run `claudebench resume`.

    Every tool call is denied. Commands that already run continue. Tasks keep their owners, and nobody gets a new one.
    A member of a shared server stops only their own agents.
    """
    reply = client.fetch(lambda server: server.agent.halt(reason=" ".join(reason), workspace=workspace))
    if json:
        output.print_json(reply.json)
        return
    answer = reply.result
    identity = read_identity(client)
    sessions = client.session.list(all_workspaces=True).sessions
    if identity.is_guest:
        sessions = [session for session in sessions if session.person == identity.member]
    agents = [session for session in sessions if session.state != "ended" and _is_agent(session)]
    _print_halted(client, [agent for agent in agents if _is_halted(agent, answer.halts)])

    # Several workspaces can differ only in their hash suffix, and the user may have meant another one.
    namesakes = {agent.workspace for agent in agents if without_hash(agent.workspace) == workspace}
    halted_workspaces = {active_halt.workspace for active_halt in answer.halts}
    for other in namesakes - halted_workspaces:
        output.print_note(f"{other} is another workspace; to halt its agents: claudebench halt --workspace {other}")
    _print_unconfirmed(answer)
    output.print_note(f"to let them work again: {resume_command(workspace)}")


def _print_halted(client: TerminalClient, agents: list[SessionInfo]) -> None:
    """List the agents that a halt covers, and warn about those that it cannot stop because they have no hooks."""
    workspace_names = short_names(client, [agent.workspace for agent in agents])

    def label(agent: SessionInfo) -> str:
        return f"{agent.instance_id} ({workspace_names[agent.workspace]})"

    guarded = ", ".join(label(agent) for agent in agents if agent.guarded)
    output.print_text(f"halted: {guarded or 'no agent with hooks is running, and new ones are halted too'}")
    for agent in agents:
        if not agent.guarded:
            output.print_note(f"{label(agent)} sends no hooks, so stop it yourself; see: claudebench doctor")


@click.command(epilog=example("claudebench resume"))
@_workspace_option
@click.option("--member", metavar="NAME", default="", help="End the halt that this member of a shared server began.")
@with_global_client
@json_option
def resume(client: TerminalClient, workspace: str, member: str, json: bool) -> None:
    """Let the agents work again after `claudebench halt`, and resume paused workers."""
    halts_before = client.agent.list_halts().halts
    reply = client.fetch(lambda server: server.agent.resume(workspace=workspace, member=member))
    member = member or read_identity(client).member
    resumed_workers = _resume_workers(client, workspace, member)
    if json:
        output.print_json(reply.json)
        return
    answer = reply.result
    remaining_scopes = set(map(_halt_scope, answer.halts))
    ended = [old_halt for old_halt in halts_before if _halt_scope(old_halt) not in remaining_scopes]
    is_halted_everywhere = ("", None) in remaining_scopes or ("", member) in remaining_scopes
    if is_halted_everywhere:
        output.print_text("the agents are still halted")
    elif ended:
        output.print_text("the agents can work again; ask each one to continue")
    elif not resumed_workers:
        output.print_text("no agent was halted")
    if len(ended) > 1:  # another user may have started one of them
        for old_halt in ended:
            output.print_note(f"this ended the halt of {halted_agents(old_halt.workspace)}: {old_halt.reason}")
    for active_halt in answer.halts:
        output.print_note(describe_halt(active_halt))
    _print_unconfirmed(answer)
    if paused := client.system.health().paused:
        output.print_note(
            f"webhooks, subscribers and schedules are paused ({paused}); see: claudebench event delivery resume"
        )


def _halt_scope(halt: HaltInfo) -> tuple[str, str | None]:
    """Return the workspace ('' for all) and the member (None for all) that a halt covers."""
    return halt.workspace, halt.member


def _resume_workers(client: TerminalClient, workspace: str, member: str) -> int:
    """Resume a member's paused workers in one workspace, or in all if it is ''. Return how many there were.

    It prints a note for each worker, and leaves the client in the last one's workspace.
    """
    resumed = 0
    for pause in read_problems(client, limit=1).pauses:
        owner, _, _ = pause.instance_id.rpartition("/")  # a member's instances are named MEMBER/NAME
        is_in_workspace = workspace in {"", pause.workspace, without_hash(pause.workspace)}
        if owner == member and is_in_workspace:
            client.select_workspace(pause.workspace)
            client.instance.set_pause(pause.instance_id)  # without a reason, this ends the pause
            output.print_note(f"{pause.instance_id} tries again; its pause was: {pause.reason}")
            resumed += 1
    return resumed


def _print_unconfirmed(answer: HaltResult) -> None:
    """Warn about each server of the fleet that has not confirmed a halt or a resume."""
    for url in answer.unconfirmed:
        output.print_note(f"the server {url} did not confirm this; it follows as soon as it reaches the store")


app.add_command(lazy("lease", "commands.lease", "Show and release the files that agents are changing."))
