"""Sends spans to an OpenTelemetry collector: OTLP over HTTP, as Protocol Buffers.

Importing this module needs the extra `opentelemetry`. `OtlpSender` encodes the server's spans itself, because the
OpenTelemetry SDK's exporter takes five times as much CPU time per span as `OtlpSender` does. The SDK's exporter is used
only for the spans of apps. The `OTEL_*` variables apply to both exporters.

Attributes are named by the semantic conventions for HTTP, RPC, databases, messaging and generative AI; those without a
convention begin with `claudebench.`.
"""

from __future__ import annotations

import gzip
import os
from functools import lru_cache
from time import sleep
from typing import TYPE_CHECKING, Any

import requests
from opentelemetry import trace
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue
from opentelemetry.proto.trace.v1 import trace_pb2
from opentelemetry.sdk.resources import OTELResourceDetector, Resource
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from opentelemetry.sdk.trace.sampling import Decision
from opentelemetry.trace import NonRecordingSpan, SpanContext, TraceFlags
from opentelemetry.util.re import parse_env_headers

if TYPE_CHECKING:
    from collections.abc import Sequence

    from claudebench.core.telemetry.tracing import Span, TracePart

TIMEOUT_S = 10.0
KINDS = {
    "request": trace_pb2.Span.SPAN_KIND_SERVER,
    "script": trace_pb2.Span.SPAN_KIND_CLIENT,
    "subscriber": trace_pb2.Span.SPAN_KIND_CONSUMER,
    "webhook": trace_pb2.Span.SPAN_KIND_CLIENT,
}
"""The kinds of spans that are not internal."""
ATTRIBUTES = {
    "agent": "gen_ai.agent.id",
    "event": "messaging.message.id",
    "session": "gen_ai.conversation.id",
    "status": "http.response.status_code",
    "tool": "gen_ai.tool.name",
    "toolUse": "gen_ai.tool.call.id",
}
"""The attribute for each detail of a span that has a convention."""


class OtlpSender:
    """Sends traces to the collector of the `OTEL_EXPORTER_OTLP_*` variables."""

    def __init__(self, server: str, version: str) -> None:
        """Configure the sender. `server` is this server's name, which is unique among the servers of its store."""
        defaults = {"service.name": "claudebench", "service.version": version, "service.instance.id": server}
        resource = Resource.create({**defaults, **OTELResourceDetector().detect().attributes})
        self._provider = TracerProvider(resource=resource, shutdown_on_exit=False)
        self._resource = [_attribute(name, value) for name, value in resource.attributes.items()]
        self._url = _variable("ENDPOINT", "http://localhost:4318")
        if "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT" not in os.environ:  # that one is complete
            self._url = f"{self._url.rstrip('/')}/v1/traces"
        self._is_compressed = _variable("COMPRESSION") == "gzip"
        self._http = requests.Session()
        self._http.headers.update(parse_env_headers(_variable("HEADERS"), liberal=True))
        self._http.headers["content-type"] = "application/x-protobuf"
        if self._is_compressed:
            self._http.headers["content-encoding"] = "gzip"
        self._http.verify = _variable("CERTIFICATE") or True
        if certificate := _variable("CLIENT_CERTIFICATE"):
            self._http.cert = (certificate, _variable("CLIENT_KEY"))

    def send(self, traces: Sequence[TracePart]) -> str:
        """Send traces to the collector. Return why that failed, or '' on success."""
        try:
            body = encode(traces, self._resource).SerializeToString()
            body = gzip.compress(body) if self._is_compressed else body
            response = self._http.post(self._url, body, timeout=TIMEOUT_S, allow_redirects=False)
        except Exception as error:  # noqa: BLE001 - an invalid variable can cause any, and the next batch must be sent
            return f"{self._url}: {_cause(error)}"
        is_accepted = response.status_code in range(200, 300)
        return "" if is_accepted else f"{self._url}: {response.status_code} {response.reason}"

    def flush(self) -> None:
        self._provider.force_flush()

    def serve_apps(self) -> None:
        """Send the spans of apps that use OpenTelemetry, too, unless one of them has its own provider."""
        if isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider):
            self._provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter()))
            trace.set_tracer_provider(self._provider)

    def is_sampled(self, trace_id: str, parent_is_sampled: bool | None) -> bool:  # noqa: FBT001 - see `Tracer.sample`
        """Apply the sampler of `OTEL_TRACES_SAMPLER` to a new trace, or to one that a client began."""
        parent = None
        if parent_is_sampled is not None:  # None for a new trace, which has no parent
            context = SpanContext(int(trace_id, 16), 1, is_remote=True, trace_flags=TraceFlags(parent_is_sampled))
            parent = trace.set_span_in_context(NonRecordingSpan(context))
        result = self._provider.sampler.should_sample(parent, int(trace_id, 16), "")
        return result.decision is Decision.RECORD_AND_SAMPLE


def _variable(name: str, default: str = "") -> str:
    """Return an OTLP exporter setting from the environment. The variable for traces overrides the general one."""
    return (
        os.environ.get(f"OTEL_EXPORTER_OTLP_TRACES_{name}") or os.environ.get(f"OTEL_EXPORTER_OTLP_{name}") or default
    )


def _cause(error: BaseException) -> BaseException:
    """Return the root cause of an error, which the HTTP library wraps in several others."""
    while cause := error.__cause__ or error.__context__:
        error = cause
    return error


def encode(traces: Sequence[TracePart], resource: Sequence[KeyValue] = ()) -> ExportTraceServiceRequest:
    """Return the request that sends traces."""
    request = ExportTraceServiceRequest()
    group = request.resource_spans.add()
    group.resource.attributes.extend(resource)
    scope = group.scope_spans.add()
    scope.scope.name = "claudebench"
    for part in traces:
        for span in part.spans:
            _fill_span(scope.spans.add(), span, part)
        sleep(0)  # lets the event loop run, which otherwise waits for this thread for up to 5 ms
    return request


def _fill_span(target: trace_pb2.Span, span: Span, part: TracePart) -> None:
    """Copy one of our spans into the empty protobuf span `target`, converting its times to Unix time."""
    offset_ns = part.clock_offset_ns
    target.trace_id = bytes.fromhex(part.trace_id)
    target.span_id = span.id.to_bytes(8)
    target.name = span.name
    if span.parent:
        target.parent_span_id = span.parent.to_bytes(8)
    target.kind = KINDS.get(span.kind, trace_pb2.Span.SPAN_KIND_INTERNAL)
    target.start_time_unix_nano = span.started_ns + offset_ns
    target.end_time_unix_nano = span.ended_ns + offset_ns
    target.attributes.extend(_named_attributes(span.kind, span.name, part.workspace))
    if span.details:
        details = ((ATTRIBUTES.get(name, f"claudebench.{name}"), value) for name, value in span.details.items())
        target.attributes.extend([_attribute(name, value) for name, value in details if value not in ("", None)])
    if span.code:
        target.status.code = trace_pb2.Status.STATUS_CODE_ERROR
        target.attributes.append(_attribute("error.type", str(span.code)))


@lru_cache(maxsize=4096)
def _named_attributes(kind: str, name: str, workspace: str) -> list[KeyValue]:
    """Return the attributes that follow from the kind and the name of a span."""
    attributes = {"claudebench.span.kind": kind, "claudebench.workspace": workspace}
    if kind in ("request", "webhook"):
        attributes["http.request.method"] = "POST"
    if kind == "request":
        attributes["url.path"] = name.partition(" ")[2]
    elif kind == "command":
        attributes["rpc.method"] = name
    elif kind == "script":
        attributes |= {"db.system.name": "redis", "db.operation.name": "EVALSHA", "db.stored_procedure.name": name}
    elif kind == "subscriber":
        attributes |= {"messaging.system.name": "claudebench", "messaging.operation.type": "process"}
        attributes["messaging.consumer.group.name"] = name
    elif kind == "webhook":
        attributes["server.address"] = name
    return [_attribute(key, value) for key, value in attributes.items()]


def _attribute(name: str, value: Any) -> KeyValue:
    if isinstance(value, bool):
        return KeyValue(key=name, value=AnyValue(bool_value=value))
    if isinstance(value, int):
        return KeyValue(key=name, value=AnyValue(int_value=value))
    return KeyValue(key=name, value=AnyValue(string_value=str(value)))
