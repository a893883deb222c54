"""The layers of the server to which `python -m benchmarks.compare` attributes CPU time."""

from __future__ import annotations

LUA = "store scripts"
STORE = "store, outside of scripts"
THREADS = "other threads and processes"
EVENT_LOOP = "event loop"
LAYERS = {
    "uvicorn/": "transport",
    "websockets/": "transport",
    "claudebench/server/": "transport",
    "claudebench/core/rpc/": "rpc",
    "claudebench/core/resilience/": "resilience",
    "claudebench/agents/guard/": "guard",
    "claudebench/base/shell/": "guard",
    "claudebench/agents/": "domain",
    "claudebench/core/domains/": "domain",
    "claudebench/work/domains/": "domain",
    "claudebench/core/store/": "store client",
    "claudebench/core/telemetry/": "tracing and metrics",
    "claudebench/core/record/": "SQL record",
    "claudebench/core/": "events and coordination",
    "claudebench/": "other code",
    "": EVENT_LOOP,
}
"""The layer of each file: that of the first entry with which its path begins."""


def find_layer(file: str) -> str:
    return next(layer for prefix, layer in LAYERS.items() if file.startswith(prefix))
