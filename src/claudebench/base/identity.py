"""Who a caller is, and which commands it may run. Only the server's access control creates identities.

The user who runs the server is its owner, and has no member name. Everything that a member's agents and workers
register is named `member/name`, so the name of an instance proves whose it is.
"""

from __future__ import annotations

import posixpath
from typing import Literal

import msgspec

from claudebench.errors import Unauthorized

Role = Literal["viewer", "agent", "member", "operator"]
"""`agent` is any program that works for a user: a coding agent, a worker, a script."""
Right = Literal["read", "work", "answer", "person", "operator"]
"""What a command needs. With `work`, `answer` and `person`, only the operator changes what belongs to somebody else."""
ROLES: dict[Right, frozenset[Role]] = {
    "read": frozenset({"viewer", "agent", "member", "operator"}),
    "work": frozenset({"agent", "member", "operator"}),
    "answer": frozenset({"member", "operator"}),
    "person": frozenset({"member", "operator"}),
    "operator": frozenset({"operator"}),
}
PHONE_RIGHTS: frozenset[Right] = frozenset({"read", "answer"})
TASK_COMMANDS = frozenset({
    "task.get", "task.output", "task.history", "task.comment", "task.report", "agent.set_report", "workspace.get",
    "member.get_own",
})  # fmt: skip
"""What the token of a task can run, for that task only. The worker ends the task, after it has checked the work."""
TASK_TOOLS = frozenset({"session.next_task", "session.finish_task", "session.comment_task"})
"""What it can run over MCP only. A worker's agent without a task token has the same tools."""
TASK_HOOKS = frozenset({
    "hook.session_start", "hook.user_prompt", "hook.pre_tool", "hook.permission_request", "hook.post_tool",
    "hook.todo_write", "hook.todo_change", "hook.file_changed", "hook.config_change", "hook.take_instructions",
    "hook.event", "hook.idle", "hook.stop", "hook.subagent_end", "hook.session_end", "usage.report",
})  # fmt: skip
"""What it can run through hook events only."""
TASK_RIGHTS = TASK_COMMANDS | TASK_TOOLS | TASK_HOOKS
SANDBOX_ROLE = "sandbox"
"""The role of a worker with a sandbox. Tasks that a sandboxed agent has written require it."""
CHECKOUT_ROLE_PREFIX = "checkout."
"""Begins the role of the agent sessions in one checkout. Tasks that were made from their todos require it."""
OWNER = "owner"
"""The name that is shown and typed for the owner, who has no member name."""
EVERYBODY = "all"
RESERVED_NAMES = frozenset({OWNER, "operator", "claudebench"})
"""Names that no instance may have, in upper or lower case: its messages would pass for the owner's or the server's."""
IN_WORKSPACE = " in "
"""Joins a session and its workspace where another workspace names it. No instance has a space in its name.

It is a marker in stored leases, so do not reword it.
"""


class Identity(msgspec.Struct, rename="camel", omit_defaults=True, frozen=True):
    """A caller whose token, browser session or system user was checked.

    Args:
        role: decides on the rights.
        member: the member's name, or '' for the owner.
        machine: the machine name in the caller's token. The owner has none while there are no members.
        address: the client's address, or '' for the owner's processes on the server's machine.
        workspaces: the only ones that it may use, the default first. Empty for all.
        is_phone: it has only the rights `read` and `answer` of its role.
        task: the only task that it may use, with `TASK_RIGHTS`, while the task has this `epoch`.
        session: the agent session whose process has sent a user's token. The role is then `agent`.
        worktree: the directory in which the worker runs the program of `task`, if it has named one.
        checkout: the user's checkout to which `worktree` belongs.
    """

    role: Role = "agent"
    member: str = ""
    machine: str = ""
    address: str = ""
    workspaces: tuple[str, ...] = ()
    is_phone: bool = False
    task: str = ""
    epoch: int = 0
    session: str = ""
    worktree: str = ""
    checkout: str = ""

    @property
    def attempt(self) -> str:
        """A name for the attempt of a task token, which is unique on the server."""
        return f"{self.workspaces[0]}:{self.task}:{self.epoch}"

    @property
    def is_guest(self) -> bool:
        """Whether the caller is a member, or a member's agent, without the operator role."""
        return bool(self.member) and self.role != "operator"

    def has_right(self, right: Right) -> bool:
        """Return whether the caller may run commands that declare this right."""
        return self.role in ROLES[right] and (not self.is_phone or right in PHONE_RIGHTS)

    def may_use(self, workspace: str) -> bool:
        """Return whether the caller has access to the workspace with this full name."""
        return not self.workspaces or workspace in self.workspaces

    def may_change(self, member: str) -> bool:
        """Return whether the caller may change what belongs to a member, or with '' to the owner."""
        return member == self.member or self.role == "operator"

    def check_right(self, command: str, right: Right) -> None:
        """Raise Unauthorized unless the caller has the right that a command needs."""
        if self.task and command not in TASK_RIGHTS:
            raise Unauthorized(
                f"this token is for the task {self.task} only, so it cannot run {command}", about="token"
            )
        self.check_role(command, right)

    def check_role(self, command: str, right: Right) -> None:
        """Raise Unauthorized unless the caller's role, and its device, have the right that a command needs."""
        if self.has_right(right):
            return
        if self.role in ROLES[right]:
            raise Unauthorized(f"{command} is not available on a phone, which can only read, answer and halt")
        if self.role == "viewer":
            raise Unauthorized(f"{self.member} is a viewer and can only read; {command} needs another role")
        if self.session:
            raise Unauthorized(
                f"{command} is for people, and this process was started by {self.session}; "
                "use the dashboard, or another terminal",
                reason="session",
            )
        if not self.member:
            raise Unauthorized(
                f"{command} needs the operator token, which is in the data directory",
                reason="right",
                about="operator_token",
            )
        needs = "an operator" if right == "operator" else "a human"
        raise Unauthorized(
            f"{command} needs the token of {needs}, and this one belongs to {self._describe()}",
            reason="right",
            about="token",
        )

    def check_workspace(self, workspace: str) -> None:
        """Raise Unauthorized if the caller is limited to other workspaces."""
        if not self.may_use(workspace):
            raise Unauthorized(
                f"this token is not valid for {workspace}, only for: {', '.join(self.workspaces)}", about="token"
            )

    def own_name(self, instance: str) -> str:
        """Return the full name of an instance of the caller: `alice/w1` for `w1`. The operator can name any instance.

        Raises:
            Unauthorized: it belongs to somebody else.
        """
        if self.role == "operator" or not instance:
            return instance
        if "/" not in instance:
            return f"{self.member}/{instance}" if self.member else instance
        if not self.member or member_of(instance) != self.member:
            raise Unauthorized(
                f"{instance} is an instance of the member {member_of(instance)!r}; use a name without a slash"
            )
        return instance

    def full_name(self, instance: str) -> str:
        """Resolve an instance name: `w1` is the caller's own, `owner/w1` the owner's, and `alice/w1` a member's."""
        return instance.removeprefix(f"{OWNER}/") if "/" in instance else self.own_name(instance)

    def name_host(self, address: str) -> str:
        """Return a name for the caller's machine: `alice@laptop` for a member, and `address` for the owner.

        A member's address would not identify a machine, because it can be shared or belong to a proxy. A task
        counts as a machine of its own, so that its paths lead neither to the server's disk nor to others' leases.
        """
        if self.task:
            return f"{self.task}@{self.workspaces[0]}"
        return f"{self.member}@{self.machine}" if self.member else address

    def path_in_checkout(self, path: str) -> str | None:
        """Translate a path in `worktree` to the same path in `checkout`, where no sandbox can plant a link or a file.

        Return None for any other path, and for a member, whose checkout is on another machine.
        """
        path = posixpath.normpath(path)
        if self.member or not self.checkout or not f"{path}/".startswith(f"{self.worktree}/"):
            return None
        return self.checkout + path.removeprefix(self.worktree)

    def name_author(self, instance: str) -> str:
        """Return the author's name for a text that the caller sends as `instance`, or as itself if that is ''.

        No instance can pass for a user: `operator` is reserved, and a member's name here contains a space.
        """
        if instance or self.role == "agent":
            instance = instance or ("worker" if self.task else "anonymous")
            return f"{self.member}/{instance}" if self.member and "/" not in instance else instance
        return f"{self.member} ({self.role})" if self.member else "operator"

    def _describe(self) -> str:
        return f"the agents of {self.member}" if self.role == "agent" else f"the member {self.member}"


OWN_AGENT = Identity()
"""A process of the owner on the machine of the server, or the server itself."""
OPERATOR = Identity("operator")


def member_of(instance: str) -> str:
    """Return the member to whom an instance belongs, or '' for the owner."""
    return instance.partition("/")[0] if "/" in instance else ""
