"""ClaudeBench is a Redis-first, event-driven coordination server for coding agents.

It turns a backlog into checked commits.

This package exports the client, what workers need to run tasks, and what apps need to define commands, subscribers and
hooks, and decorators that protect any async function. Each name is imported on first use.

This module imports nothing itself: `python -m claudebench` runs it before `__main__` removes the working directory from
the module path.
"""

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from claudebench.agents.domains.hooks.chain import hook
    from claudebench.agents.guard.model import Decision, ToolCall
    from claudebench.client.async_client import AsyncClient
    from claudebench.client.client import Client
    from claudebench.client.events import EventsLost
    from claudebench.client.worker.job import FailTask, Job, ReleaseTask
    from claudebench.client.worker.task_function import TaskFailed
    from claudebench.client.worker.threads import JobCancelled
    from claudebench.client.worker.worker import Worker
    from claudebench.core.delivery.subscription import Delivery, on
    from claudebench.core.domains.apps.store import AppStore
    from claudebench.core.log.cursors import PartitionLease
    from claudebench.core.log.event import Event, EventType
    from claudebench.core.patterns.label import Consistency, Pattern
    from claudebench.core.resilience.decorators import (
        cached,
        circuit_breaker,
        measured,
        rate_limited,
        resilience_of,
        resilient,
        timeout,
    )
    from claudebench.core.resilience.policy import Breaker, Cache, Policy, RateLimit, Retry
    from claudebench.core.rpc.command import handler
    from claudebench.core.rpc.context import Context
    from claudebench.core.store.keys import Key
    from claudebench.errors import (
        ClaudeBenchError,
        Conflict,
        InvalidParams,
        LimitReached,
        NotFound,
        RateLimited,
        Stale,
        TimedOut,
        Unavailable,
    )

__version__ = "0.9.0"
__all__ = [
    "AppStore",
    "AsyncClient",
    "Breaker",
    "Cache",
    "ClaudeBenchError",
    "Client",
    "Conflict",
    "Consistency",
    "Context",
    "Decision",
    "Delivery",
    "Event",
    "EventType",
    "EventsLost",
    "FailTask",
    "InvalidParams",
    "Job",
    "JobCancelled",
    "Key",
    "LimitReached",
    "NotFound",
    "PartitionLease",
    "Pattern",
    "Policy",
    "RateLimit",
    "RateLimited",
    "ReleaseTask",
    "Retry",
    "Stale",
    "TaskFailed",
    "TimedOut",
    "ToolCall",
    "Unavailable",
    "Worker",
    "cached",
    "circuit_breaker",
    "handler",
    "hook",
    "measured",
    "on",
    "rate_limited",
    "resilience_of",
    "resilient",
    "timeout",
]

_MODULES = {
    "AsyncClient": "client.async_client",
    "Breaker": "core.resilience.policy",
    "ClaudeBenchError": "errors",
    "Client": "client.client",
    "Conflict": "errors",
    "Consistency": "core.patterns.label",
    "Context": "core.rpc.context",
    "Decision": "agents.guard.model",
    "ToolCall": "agents.guard.model",
    "Delivery": "core.delivery.subscription",
    "Event": "core.log.event",
    "EventType": "core.log.event",
    "EventsLost": "client.events",
    "FailTask": "client.worker.job",
    "InvalidParams": "errors",
    "Job": "client.worker.job",
    "JobCancelled": "client.worker.threads",
    "Key": "core.store.keys",
    "LimitReached": "errors",
    "PartitionLease": "core.log.cursors",
    "NotFound": "errors",
    "AppStore": "core.domains.apps.store",
    "Pattern": "core.patterns.label",
    "Policy": "core.resilience.policy",
    "RateLimit": "core.resilience.policy",
    "ReleaseTask": "client.worker.job",
    "TaskFailed": "client.worker.task_function",
    "Worker": "client.worker.worker",
    "handler": "core.rpc.command",
    "hook": "agents.domains.hooks.chain",
    "on": "core.delivery.subscription",
    "Cache": "core.resilience.policy",
    "Retry": "core.resilience.policy",
    "Stale": "errors",
    "RateLimited": "errors",
    "TimedOut": "errors",
    "Unavailable": "errors",
    "cached": "core.resilience.decorators",
    "circuit_breaker": "core.resilience.decorators",
    "measured": "core.resilience.decorators",
    "rate_limited": "core.resilience.decorators",
    "resilience_of": "core.resilience.decorators",
    "resilient": "core.resilience.decorators",
    "timeout": "core.resilience.decorators",
}


def __getattr__(name: str) -> "Any":
    from importlib import import_module  # noqa: PLC0415 - see above

    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
