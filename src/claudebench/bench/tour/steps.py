"""The steps of the tour. Each runs its commands, checks their results, and returns a sentence that states them."""

from __future__ import annotations

import json
from collections import Counter
from typing import TYPE_CHECKING

import msgspec

from claudebench.bench.demo import DemoFailed
from claudebench.client.generated.types import HookDecision, LeaderResult
from claudebench.errors import ClaudeBenchError, RateLimited, Unavailable

if TYPE_CHECKING:
    from claudebench.bench.tour.fleet import TourFleet

ORDERS = "- Pack tea\n- Pack coffee\n- Pack cocoa\n- Pack sugar\n- Pack milk\n- Pack honey\n"
WORKER_OPTIONS = ("", "", " --url $SERVER_2")  # each server still has a worker after the first one is killed
TASKS_PER_WORKER = 2
TASKS_PER_PATTERN = 20


def spread_tasks(fleet: TourFleet) -> str:
    terminal = fleet.terminal
    (terminal.folder / "orders.md").write_text(ORDERS)
    terminal.run("claudebench server pattern switch scheduler A")
    terminal.show("# job.sh does a task: it waits while the file `hold` exists, and then adds the id to done.txt.")
    for option in WORKER_OPTIONS:
        line = f"claudebench worker --concurrency {TASKS_PER_WORKER}{option} -- sh job.sh {{id}}"
        fleet.workers.append(terminal.start(line))
    terminal.wait_for("three workers", lambda: len(fleet.instance.list().instances) == len(fleet.workers))
    terminal.run("touch hold")  # the workers keep their tasks until the next step has killed one of them
    terminal.run("claudebench task import orders.md")
    task_count = len(ORDERS.splitlines())
    terminal.wait_for("all tasks to start", lambda: len(fleet.task.list(status="in_progress").tasks) == task_count)
    terminal.run("claudebench task list --order asc")
    loads = Counter(task.assigned_to for task in fleet.task.list().tasks)
    _require(list(loads.values()) == [TASKS_PER_WORKER] * len(fleet.workers), f"the load is uneven: {dict(loads)}")
    assigned = {event.subject for event in fleet.list_events("task.assigned")}
    _require(len(assigned) == task_count, "the leader has not assigned all tasks")
    return "The leader has assigned two tasks to each of the three workers."


def kill_worker(fleet: TourFleet) -> str:
    terminal = fleet.terminal
    terminal.kill(fleet.workers.pop(0))
    terminal.show("# The worker's watchdog reports its death. A worker also counts as dead after 5 s of silence.")

    def find_lost_tasks() -> list[str]:
        releases = fleet.list_events("task.released")
        return [event.subject for event in releases if event.payload["reason"] == "owner died"]

    task_id, *_ = terminal.wait_for("the release of the worker's tasks", find_lost_tasks)
    terminal.run("rm hold")
    fleet.wait_until_idle()
    terminal.run(f"claudebench event list --subject {task_id} | cut -f 2,3,5")
    _require_done_once(fleet, [task.id for task in fleet.task.list().tasks])
    return f"Another worker has taken over {task_id}. Each of the six tasks was done once."


def deny_tool_call(fleet: TourFleet) -> str:
    line = "claudebench command call hook.pre_tool tool=Bash params.command='ls && rm -r -f ~'"
    reply = msgspec.json.decode(fleet.terminal.run(line), type=HookDecision)
    _require(reply.decision == "deny", "the guard has not denied the command")
    harmless = fleet.hook.pre_tool(tool="Bash", params={"command": "ls"})
    _require(harmless.decision == "allow", "the guard has not allowed `ls`")
    return "The call is denied before it runs. `ls` alone is allowed."


def write_todos(fleet: TourFleet) -> str:
    terminal = fleet.terminal
    terminal.run("claudebench command call system.register instanceId=planner roles='[]' --json")
    _write_todo_list(fleet, {"Count the stock": "in_progress", "Order more tea": "pending"})
    _write_todo_list(fleet, {"Count the stock": "completed", "Order more tea": "in_progress"})
    fleet.instance.unregister("planner")  # or the scheduler would offer it the next steps' tasks
    return "Each todo has become a task of its agent, and the task follows the todo's status."


def deliver_event(fleet: TourFleet) -> str:
    terminal = fleet.terminal
    terminal.run("grep -A 2 @on shop.py")
    terminal.run("claudebench event emit x.order.placed --subject order-7")
    terminal.wait_for("the subscriber's task", lambda: fleet.task.list(text="Ship order-7", status="completed").tasks)
    terminal.run("claudebench task list --text Ship")
    return "The subscriber has received the event and created a task, which a worker has done."


def share_rate_limit(fleet: TourFleet) -> str:
    terminal = fleet.terminal
    terminal.run("claudebench server pattern switch resilience B")
    terminal.run("grep shop.quote shop.py")
    terminal.run("claudebench command call shop.quote")
    terminal.run("claudebench command call shop.quote")
    terminal.run("claudebench command call shop.quote --url $SERVER_2", exit_code=1)
    _require_refusal(fleet, "shop.quote", RateLimited)
    return "Two calls on server 1 have used up the limit, so server 2 refuses the third."


def share_circuit_breaker(fleet: TourFleet) -> str:
    terminal = fleet.terminal
    terminal.run("grep shop.pay shop.py")
    terminal.run("claudebench command call shop.pay", exit_code=1)
    terminal.run("claudebench command call shop.pay", exit_code=1)

    def is_open() -> bool:
        with fleet.servers[1].connect() as client:
            circuits = client.circuit.list().circuits
        return any(circuit.circuit == "shop.pay" and circuit.state == "open" for circuit in circuits)

    terminal.wait_for("the circuit to open on server 2", is_open)
    terminal.run("claudebench command call shop.pay --url $SERVER_2", exit_code=1)
    _require_refusal(fleet, "shop.pay", Unavailable)
    return "Two failures on server 1 have opened the circuit, so server 2 does not call the bank."


def vote(fleet: TourFleet) -> str:
    terminal = fleet.terminal
    terminal.run("claudebench coordinate vote cast release yes --instance-id ada --electorate ada,bob,eve")
    terminal.run("claudebench coordinate vote cast release no --instance-id bob --url $SERVER_2")
    _require(not fleet.list_events("vote.decided"), "the vote was decided without a majority")
    terminal.run("claudebench coordinate vote cast release yes --instance-id eve")
    decisions = [event.payload["value"] for event in fleet.list_events("vote.decided")]
    _require(decisions == ["yes"], f"the decisions are {decisions} instead of one yes")
    return "Votes on two servers have led to one decision, by two of the three voters."


def switch_under_load(fleet: TourFleet) -> str:
    terminal = fleet.terminal
    terminal.show("# The scheduler has used pattern A since step 1. load.py creates tasks until `stop` exists.")
    load = terminal.start("python load.py > created.txt")
    _wait_for_more_tasks(fleet)
    terminal.run("claudebench server pattern switch scheduler B")
    _wait_for_more_tasks(fleet)
    assignment_count = len(fleet.list_events("task.assigned"))  # under B, workers pull and nobody assigns
    terminal.run("claudebench server pattern switch scheduler C")
    terminal.wait_for("a leader to assign tasks", lambda: len(fleet.list_events("task.assigned")) > assignment_count)
    _wait_for_more_tasks(fleet)
    terminal.run("touch stop")
    terminal.wait_for("the load to end", lambda: load.poll() == 0)
    fleet.wait_until_idle()
    created = (terminal.folder / "created.txt").read_text().split()
    _require_done_once(fleet, created)
    return f"The workers have done {len(created)} tasks under A, B and C. None was lost, and none was done twice."


def kill_leader(fleet: TourFleet) -> str:
    terminal = fleet.terminal

    def find_lease(term_min: int) -> LeaderResult | None:
        lease = fleet.fleet.get_leader()
        return lease if lease.leader and lease.term >= term_min else None

    old_lease = terminal.wait_for("a leader", lambda: find_lease(term_min=1))
    terminal.run("claudebench fleet show")
    terminal.run("claudebench command call fleet.get_leader --json")
    (leader,) = (server for server in fleet.servers if server.name == old_lease.leader)
    fleet.servers.remove(leader)
    (survivor,) = fleet.servers
    terminal.kill(leader.process)
    terminal.export("CLAUDEBENCH_URL", survivor.url)
    terminal.wait_for("the other server to lead", lambda: fleet.fleet.get_leader().leader == survivor.name)
    terminal.wait_for("a higher term", lambda: find_lease(term_min=old_lease.term + 1))
    terminal.run("claudebench command call fleet.get_leader --json")
    terminal.run("claudebench task create 'Close the shop'")
    terminal.wait_for("the last task", lambda: fleet.task.list(text="Close the shop", status="completed").tasks)
    return "The other server leads with a higher term, and its worker has done a new task."


def _write_todo_list(fleet: TourFleet, statuses: dict[str, str]) -> None:
    """Send a todo list with these texts and statuses, and check that the planner's tasks match it."""
    todos = ",\n".join(f"    {json.dumps({'content': text, 'status': status})}" for text, status in statuses.items())
    fleet.terminal.run(f"claudebench command call hook.todo_write --json instanceId=planner todos='[\n{todos}]'")
    fleet.terminal.run("claudebench task list --assigned-to planner --order asc")
    tasks = fleet.task.list(assigned_to="planner").tasks
    found = sorted((task.text, task.status) for task in tasks)
    _require(found == sorted(statuses.items()), f"the tasks do not match the todos: {found}")
    _require(all("todoId" in task.metadata for task in tasks), "a task does not name its todo")


def _wait_for_more_tasks(fleet: TourFleet) -> None:
    goal = len(fleet.read_done()) + TASKS_PER_PATTERN
    fleet.terminal.wait_for("the workers to do more tasks", lambda: len(fleet.read_done()) >= goal)


def _require_done_once(fleet: TourFleet, task_ids: list[str]) -> None:
    """Check that each task was completed once in the log, and that its program has run once."""
    completions = Counter(event.subject for event in fleet.list_events("task.completed"))
    runs = Counter(fleet.read_done())
    for task_id in task_ids:
        _require(completions[task_id] == 1, f"{task_id} was completed {completions[task_id]} times")
        _require(runs[task_id] == 1, f"the program of {task_id} has run {runs[task_id]} times")


def _require_refusal(fleet: TourFleet, command: str, expected: type[ClaudeBenchError]) -> None:
    """Check that the command's policy refuses a call on server 2. An error of its handler has no time for a retry."""
    try:
        with fleet.servers[1].connect() as client:
            client.call(command)
    except expected as error:
        _require("retryAfterMs" in error.data, f"server 2 has run {command}: {error.message}")
    else:
        raise DemoFailed(f"server 2 has run {command}")


def _require(is_true: bool, problem: str) -> None:
    if not is_true:
        raise DemoFailed(problem)
