"""Run commands: find the handler, validate the parameters, and call the handler under its policy."""

from __future__ import annotations

import asyncio
import secrets
from functools import partial
from hashlib import sha256
from time import perf_counter_ns
from typing import TYPE_CHECKING, Any, TypeVar

import msgspec
import structlog
from msgspec.structs import replace

from claudebench.base.identity import ROLES, member_of
from claudebench.base.machine.build import RESTART, was_replaced
from claudebench.core.resilience.policy import PolicyCall
from claudebench.core.rpc import task_scope
from claudebench.core.rpc.context import Caller, Context
from claudebench.core.rpc.envelope import CommandResult
from claudebench.core.rpc.stages import next_stage
from claudebench.core.rpc.validation import find_issues, format_issue
from claudebench.core.telemetry.tracing import NO_SPAN, begin_command, record_failure
from claudebench.errors import ClaudeBenchError, Internal, InvalidParams, Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from claudebench.base.identity import Identity
    from claudebench.core.log.stream import EventLog
    from claudebench.core.rpc.registry import BoundCommand, HandlerRegistry
    from claudebench.core.rpc.security_events import SecurityEventRecorder

log = structlog.get_logger("claudebench")
MESSAGE_MAX = 300
FINGERPRINT_BYTES = 16
SLICES_AT_ONCE = 4
PERSONS = ROLES["person"]
Fields = TypeVar("Fields", bound=msgspec.Struct)
_decode = msgspec.json.Decoder().decode
_encode_sorted = msgspec.json.Encoder(order="sorted").encode


class Dispatcher:
    """The runner of commands for all transports. It checks rights and parameters, and applies each policy."""

    def __init__(
        self,
        registry: HandlerRegistry,
        event_log: EventLog,
        given_ms: Callable[[], str],
        security_events: SecurityEventRecorder | None = None,
        mask: Callable[[Any, str], Awaitable[Any]] | None = None,
    ) -> None:
        """Create a dispatcher; `given_ms` injects time into a test store and returns an empty string in production.

        `mask` receives a result and the command's name, and returns the result with its secrets hidden.
        """
        self.registry = registry
        self._security_events = security_events
        self._mask = mask  # for the results of queries that leave the server
        self.log = event_log
        self.given_ms = given_ms
        self.batch_slices = asyncio.Semaphore(SLICES_AT_ONCE)  # large JSON-RPC batches take turns

    def is_query(self, name: str) -> bool:
        return self.registry.is_query(name)

    async def dispatch(self, name: str, params: bytes | msgspec.Raw, caller: Caller) -> CommandResult:
        """Run a command; `params` is the JSON of its request.

        Raises:
            ClaudeBenchError: the command failed. Any other exception is logged and raised as `Internal`.
        """
        bound = self.registry.find(name, caller.transport)
        who = caller.identity
        if who.member or who.task or "/" in caller.metadata.instance_id:
            caller = _with_own_names(caller)
        command = bound.command
        metadata = caller.metadata
        is_from_client = bool(caller.transport)  # a call inside the server has no transport
        with begin_command(name, caller.workspace, metadata.traceparent, is_only=caller.turn is None) as span:
            agent = metadata.instance_id or metadata.session_id
            if span is not NO_SPAN and is_from_client and agent:
                span.add(agent=agent)
            context = Context(self, caller)
            started = perf_counter_ns()
            code = 0
            try:
                return await self._run(name, bound, params, context)
            except ClaudeBenchError as error:
                code = error.code
                self._note_failure(name, error, context)
                raise
            except Exception as error:
                code = Internal.code
                record_failure(code)
                raise log_internal_error(name, error) from error
            finally:
                bound.instrument.finish(started + context.waited_ns, caller.workspace, metadata.traceparent, code)
                if who.role in PERSONS and command.needs_person and self._security_events and is_from_client:
                    self._security_events.record_operator_command(name, caller, code, changes=command.changes)

    async def _run(
        self, name: str, bound: BoundCommand, params: bytes | msgspec.Raw, context: Context
    ) -> CommandResult:
        """Validate a call, run its handler under the command's policy, and mask the result for a client."""
        request = _accept(bound, params, context)
        caller = context.caller
        who = caller.identity
        is_from_client = bool(caller.transport)
        if is_from_client:
            if caller.is_staged:
                await next_stage()
            if who.task:
                request = await self._limit_to_task(request, caller)
            if bound.command.policy.cache:
                return await self._run_shared(bound, request, caller)
        call = PolicyCall(caller.workspace, caller.limit_key, who.role, (request, context), is_limited=is_from_client)
        function = partial(bound.call, request, context)
        turn = caller.turn  # the call's place in the order of its batch; None outside a batch
        result = await bound.enforcer.run(call, partial(turn.run, function) if turn else function)
        is_masked = bound.command.right == "read" or who.is_phone  # the reply to an answer contains its task
        if is_masked and is_from_client and self._mask and not _may_see_secrets(name, result, who):
            result = await self._mask(result, name)
        return CommandResult(result, context.position)

    def _note_failure(self, name: str, error: ClaudeBenchError, context: Context) -> None:
        """Record a command's error, and correct its outcome if the handler had already changed something."""
        record_failure(error.code)
        if error.outcome == "not_done" and (context.position or context.has_changed):
            error.outcome = "unknown"  # not `done`: the handler may have had further changes to make
        if self._security_events:
            self._security_events.record_denied_command(name, context.caller, error)

    async def _limit_to_task(self, request: Any, caller: Caller) -> Any:
        """Restrict a request to the task attempt for which the caller's token was issued, or raise `Unauthorized`."""
        request = task_scope.confine_request(request, caller)
        is_fenced = hasattr(request, "epoch")  # its script refuses a former attempt
        # Hooks and MCP check the attempt earlier, before they register a session.
        if not is_fenced and caller.transport not in task_scope.SESSION_TRANSPORTS:
            await task_scope.require_attempt(self, caller.identity)
        return request

    async def _run_shared(self, bound: BoundCommand, request: Any, caller: Caller) -> CommandResult:
        """Run a cached query. Other callers can receive its result, so it runs without this caller's connection."""
        metadata = caller.metadata
        who = caller.identity
        context = Context(self, Caller(caller.workspace, who, metadata, caller.transport, caller.address))

        async def run() -> CommandResult:
            return CommandResult(await bound.call(request, context), context.position)

        policy = bound.command.policy.cache
        identity = (metadata.instance_id, metadata.session_id, caller.address) if policy and policy.per_caller else ()
        key = msgspec.json.encode((request, identity, who.member, who.workspaces), order="sorted")
        call = PolicyCall(caller.workspace, caller.limit_key, who.role, (request, context), cache_key=key)
        enforce = partial(bound.enforcer.run, call, run)
        # The turn comes first, because a caller of another batch can wait for this execution.
        shared = await (caller.turn.run(enforce) if caller.turn else enforce())
        return CommandResult(shared.result, shared.position, call.age_ms)


def _accept(bound: BoundCommand, params: bytes | msgspec.Raw, context: Context) -> Any:
    """Return the validated request of a caller that may run the command, and set the fingerprint of the call."""
    command = bound.command
    caller = context.caller
    who = context.identity
    if who.role not in ROLES[command.right] or who.is_phone or who.workspaces:
        if who.task and caller.transport:
            task_scope.check_command(command.name, caller)
        who.check_role(command.name, command.right)
        who.check_workspace(caller.workspace)
    try:
        request = bound.decode(params)
    except (msgspec.DecodeError, RecursionError):
        issues = find_issues(params, command.input)
        raise InvalidParams(format_issue(issues[0])[:MESSAGE_MAX], errors=issues) from None
    if command.right != "read":
        involves_member = who.member or "/" in (getattr(request, "instance_id", None) or "")  # `member/instance`
        if involves_member:
            request = _with_full_instance_id(request, who)
    if command.changes and caller.metadata.idempotency_key:
        context.fingerprint = fingerprint(command.name, caller, params)
    return request


def _may_see_secrets(command: str, result: Any, who: Identity) -> bool:
    """Return whether a result stays unmasked: shared state, or a task that the caller may change or holds."""
    if command in {"task.get", "task.wait"} and who.has_right("work"):
        holder = result.assigned_to
        return who.may_change(result.member or "") or bool(holder and member_of(holder) == who.member)
    return command == "state.get" and who.has_right("work")


def _with_own_names(caller: Caller) -> Caller:
    """Return a caller whose metadata names only an instance that it may use."""
    if caller.identity.task and caller.transport:
        caller = task_scope.confine_caller(caller)
    return replace(caller, metadata=_with_full_instance_id(caller.metadata, caller.identity))


def _with_full_instance_id(fields: Fields, who: Identity) -> Fields:
    """Return a request or its metadata with the full name of the instance, which must be one of the caller's."""
    instance = getattr(fields, "instance_id", None)
    return replace(fields, instance_id=who.own_name(instance)) if instance else fields


def fingerprint(name: str, caller: Caller, params: bytes | msgspec.Raw) -> bytes:
    """Return a hash of command, caller and parameters: a repeated idempotency key must have the same one."""
    identity = f"{name}\0{caller.metadata.instance_id}\0{caller.identity.role}\0{caller.identity.member}\0".encode()
    return sha256(identity + _encode_sorted(_decode(params))).digest()[:FINGERPRINT_BYTES]


def log_internal_error(name: str, error: BaseException) -> ClaudeBenchError:
    """Log an unexpected exception; return the error for the caller, whose `reference` is in the log line."""
    reference = secrets.token_hex(4)
    log.error("internal error", command=name, reference=reference, exc_info=error)
    if was_replaced():  # templates and some modules are read on first use
        message = f"ClaudeBench was updated while this server ran; to finish the update, type: {RESTART}"
        return Unavailable(message, reference=reference, outcome="unknown", reason="updated")
    return Internal.logged_as(reference)
