"""Checks of the server and its store."""

from __future__ import annotations

from typing import TYPE_CHECKING

from claudebench import __version__
from claudebench.base.identity import CHECKOUT_ROLE_PREFIX
from claudebench.base.machine.lock_file import describe_old_server
from claudebench.base.machine.membership import find_membership
from claudebench.cli.caller import default_workspace
from claudebench.cli.parsing.options import OWN_SERVER
from claudebench.cli.screen.pages import halted_agents, resume_command
from claudebench.cli.setup.doctor.finding import Finding, error, ok, warning
from claudebench.cli.setup.doctor.local_checks import MB
from claudebench.core.store.engine import check_jemalloc, find_engine
from claudebench.core.store.requirements import DurabilityFlaw, describe_loss
from claudebench.errors import ClaudeBenchError, Unauthorized, Unavailable, count_noun

if TYPE_CHECKING:
    from claudebench.cli.setup.doctor.installation import Installation
    from claudebench.client.generated.types import UnservedTasks

CLOCK_ERROR_S = 5.0
CLOCK_WARNING_S = 0.5
JEMALLOC_NOTES = {
    "usable": "; it starts with jemalloc",
    "missing": "; it needs a quarter less CPU if you install jemalloc (apt install libjemalloc2, dnf install jemalloc)",
}


def check_server(installation: Installation) -> Finding:
    """Check that the server is reachable, healthy, not paused, and running the installed version."""
    url = installation.url
    is_own_server = installation.requested_url == OWN_SERVER
    difference = describe_old_server(installation.settings.data_dir) if is_own_server else ""
    if difference:
        return warning(difference, "claudebench restart", why="an update takes effect with a restart")
    try:
        health = installation.health
    except Unavailable as failure:
        is_shared_server = bool(find_membership(url))
        fix = "" if is_shared_server else "claudebench up --detach"
        should_be_running = installation.holder is not None or not is_own_server or is_shared_server
        return Finding("error" if should_be_running else "warning", failure.message, fix)
    if reasons := list(health.reasons.values()):
        # The server is unhealthy. Offer the commands that its reasons quote as the fix, except the doctor itself.
        commands = []
        for reason in reasons:
            command = _quoted_command(reason)
            if command and not command.startswith("claudebench doctor"):
                commands.append(installation.client_command(command))
        return error(" ".join(reasons), "; ".join(commands) or f"curl {url}/health")
    if health.paused:
        return warning(
            f"webhooks, subscribers and schedules are paused: {health.paused}",
            installation.client_command("claudebench event delivery resume"),
            why="they send nothing",
        )
    if health.version != __version__:
        message = f"{url} runs version {health.version}, but {__version__} is installed"
        return warning(message, "install the same version here and there, and restart the server")
    return ok(f"{url} is {health.status}")


def _quoted_command(reason: str) -> str:
    """Return the first command in a reason of `system.health`, which marks commands with backticks, or ''."""
    _, _, rest = reason.partition("`")
    command, _, _ = rest.partition("`")
    return command


def check_halts(installation: Installation) -> Finding:
    """Warn if `claudebench halt` is in force, and suggest the command that ends the first halt."""
    try:
        halts = installation.connect().agent.list_halts().halts
    except Unavailable:
        return ok("unknown, because no server answers")
    if not halts:
        return ok("none")
    workspace = halts[0].workspace
    reason = halts[0].reason
    message = f"a user has halted {halted_agents(workspace)}"
    command = resume_command(workspace)
    if member := halts[0].member:
        message = f"{member} has halted their own agents"
        command = f"{command} --member {member}"
    return warning(f"{message}: {reason}", installation.client_command(command))


def check_tasks(installation: Installation) -> Finding:
    """Warn about stuck tasks: those that no instance can take, dead letters, and blocked tasks."""
    workspace = default_workspace()
    try:
        backlog = installation.connect(workspace).task.backlog()
    except Unavailable:
        return ok("unknown, because no server answers")
    if backlog.unserved:
        longest_waiting = max(backlog.unserved, key=lambda queue: queue.waiting_ms)
        return _describe_unserved(longest_waiting, workspace)
    if backlog.dead_letters:
        list_command = installation.client_command(f"claudebench task list --status failed --workspace {workspace}")
        return warning(
            f"in workspace {workspace}, {count_noun(backlog.dead_letters, 'task')} failed too often",
            f"{list_command}, then retry or delete them",
        )
    if backlog.blocked:
        list_command = installation.client_command(f"claudebench task list --status blocked --workspace {workspace}")
        return warning(
            f"in workspace {workspace}, a failed or cancelled task blocks {count_noun(backlog.blocked, 'task')}",
            f"{list_command}, then cancel them or retry what they wait for",
        )
    return ok(f"{backlog.pending} pending, {backlog.in_progress} in progress in workspace {workspace}")


def _describe_unserved(queue: UnservedTasks, workspace: str) -> Finding:
    """Return a warning about tasks that no live instance can take, naming the kind of worker that they need."""
    waiting = f"{count_noun(queue.tasks, 'task')} in workspace {workspace} {'waits' if queue.tasks == 1 else 'wait'}"
    if any(role.startswith(CHECKOUT_ROLE_PREFIX) for role in queue.requires):
        return warning(
            f"{waiting}: they are the open todos of a session that has ended",
            'open an agent in its checkout and write: "take the next task", or cancel them',
        )
    needs = []
    if queue.type:
        needs.append(f"the type {queue.type}")
    if queue.requires:
        needs.append(f"the roles {', '.join(queue.requires)}")
    if queue.agent:
        needs.append(f"the agent {queue.agent}")
    if not needs:
        return warning(
            f"{waiting}, and no agent is running there", 'open an agent there, and write: "take the next task"'
        )
    worker = " and ".join(needs)
    return warning(f"{waiting} for an instance with {worker}; none is alive", f"start a worker with {worker}")


def check_undo(installation: Installation) -> Finding:
    """Report the disk usage of the undo snapshots, or their problems."""
    try:
        status = installation.connect().undo.status()
    except Unavailable:
        return ok("unknown, because no server answers")
    except Unauthorized as error:
        if error.data.get("reason") == "session":
            return ok("unknown, because an agent has started this command")
        status = None  # for the user's own server, the client would have found the operator token
    if not status or not status.is_local:
        return ok("no undo with a server on another machine, or of another user")
    if status.problems:
        causes = [diagnosis.cause for diagnosis in status.diagnoses] or status.problems  # an older server has none
        remedies = dict.fromkeys(diagnosis.remedy for diagnosis in status.diagnoses)
        return warning("; ".join(causes), "; ".join(remedies))
    used = f"{status.bytes / MB:,.1f} of at most {status.bytes_max / MB:,.0f} MB in {status.folder}"
    return ok(f"{'on' if status.is_on else 'off'}; {used}, kept for {count_noun(status.days, 'day')}")


def check_usage(installation: Installation) -> Finding:
    """Warn if some of today's token usage could not be counted, or has no price."""
    try:
        rows = installation.connect().usage.list(by=["workspace", "session", "model"], all_workspaces=True).rows
    except Unavailable:
        return ok("unknown, because no server answers")
    uncounted = []
    for row in rows:
        group = row.group
        uncounted += [f"{group['session']} in {group['workspace']}: {reason}" for reason in row.unknown]
    if uncounted:
        fix = "let the agent save its sessions; on its machine, update claudebench and run claudebench init"
        return warning(f"unknown today for {'; '.join(uncounted[:5])}", fix)
    if models := sorted({row.group["model"] for row in rows if row.unpriced}):
        fix = f'set prices = "{models[0]}=INPUT/OUTPUT" (dollars for 1 M tokens) for the server, and restart it'
        return warning(f"no price for {', '.join(models[:5])}", fix, why="a budget in dollars omits such requests")
    return ok(f"{count_noun(sum(row.requests for row in rows), 'request')} to models counted today")


def check_store(installation: Installation) -> Finding:
    """Check that the store answers and is configured correctly. An embedded store that is not running passes."""
    store = installation.store
    note = "" if installation.settings.redis_url else JEMALLOC_NOTES.get(check_jemalloc(find_engine().path), "")
    if store is None:
        return ok(f"{find_engine()} will be started with the server{note}")
    if isinstance(store, ClaudeBenchError):
        is_external = installation.settings.redis_url
        fix = "claudebench config show, to check redis_url" if is_external else "claudebench restart"
        return error(store.message, fix)
    if flaws := store.flaws:
        is_serious = any(flaw.prevents_start for flaw in flaws)
        message = "; ".join(flaw.problem for flaw in flaws)
        return Finding("error" if is_serious else "warning", message, fix="; ".join(flaw.fix for flaw in flaws))
    return ok(f"{store.engine} answers in {store.latency_ms:.1f} ms{note}")


def check_durability(installation: Installation) -> Finding:
    """Report how much data a crash or a failover can lose."""
    flaw: str | None
    # Ask the server first, because its options can differ from the local settings.
    try:
        health = installation.health
        message = health.durability
        flaw = health.durability_flaw
    except ClaudeBenchError:
        store = installation.store
        if isinstance(store, ClaudeBenchError):
            return warning("unknown, because the store does not answer")
        message = store.durability if store else describe_loss(installation.settings, infos=[])
        flaw = store.durability_flaw if store else None
    if flaw == DurabilityFlaw.NO_AOF:
        return warning(message, "set appendonly to yes in the store")
    if flaw == DurabilityFlaw.FEW_REPLICAS:
        return error(message, "start the missing replica, or restart all servers with a lower --confirm-replicas")
    return ok(message)


def check_clock(installation: Installation) -> Finding:
    """Check that the store's clock agrees with this machine's."""
    if installation.store is None:
        return ok("the store will use the clock of this machine")
    if isinstance(installation.store, ClaudeBenchError):
        return warning("unknown, because the store does not answer")
    ahead_s = installation.store.clock_ahead_s
    message = f"the store's clock is {abs(ahead_s):.3f} s {'ahead' if ahead_s > 0 else 'behind'}"
    if abs(ahead_s) <= CLOCK_WARNING_S:
        return ok(message)
    return Finding(
        "error" if abs(ahead_s) > CLOCK_ERROR_S else "warning", message, "timedatectl set-ntp true (on both machines)"
    )
