"""A model on loopback that answers with fixed tool calls, in the protocols of Anthropic, OpenAI and Google."""

from __future__ import annotations

import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import chain
from threading import Thread
from typing import TYPE_CHECKING, Any, Self
from uuid import uuid4

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

Json = dict[str, Any]
Call = tuple[str, Json]
"""The name of a tool and its arguments."""
# The tokens reported for each request.
INPUT = 100  # excludes CACHED
CACHED = 2000
OUTPUT = 30  # includes REASONING
REASONING = 7


class ScriptedModel:
    """A fake model server that makes `calls` one at a time, then ends the turn. `results` collects their results."""

    def __init__(self, calls: Iterable[Call]) -> None:
        self.calls = list(calls)
        self.new_names: dict[str, str] = {}  # by a tool's name in `calls`; used if the agent offers the new name
        self.results: list[str] = []
        self._http = ThreadingHTTPServer(("127.0.0.1", 0), type("Handler", (_Handler,), {"model": self}))
        self._thread = Thread(target=self._http.serve_forever, daemon=True)
        self.url = f"http://127.0.0.1:{self._http.server_port}"

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._http.shutdown()
        self._http.server_close()
        self._thread.join()

    def next_step(self, request: Json, prompts: list[str], results: dict[str, str]) -> Call | str:  # noqa: ARG002
        """Return the next tool call, or a text that ends the turn. `results` are those so far, by the call's id."""
        if not request.get("tools"):  # for a title or a summary
            return "done"
        self.results = list(results.values())
        if len(results) >= len(self.calls):
            return "done"
        tool, arguments = self.calls[len(results)]
        new_name = self.new_names.get(tool, tool)
        is_offered = any(offer.get("function", offer).get("name") == new_name for offer in request["tools"])
        return (new_name if is_offered else tool), arguments


class _Handler(BaseHTTPRequestHandler):
    """Answers a request to the scripted model in the protocol that the request uses."""

    model: ScriptedModel

    def do_GET(self) -> None:
        self._send("application/json", '{"object": "list", "data": [], "models": []}')

    def do_POST(self) -> None:
        """Answer an agent's model request from the script, as server-sent events if it asks for a stream."""
        request = json.loads(self._read_body())
        events = self._answer(request)
        if "stream" in self.path or request.get("stream"):
            self._send("text/event-stream", "".join(map(_format_event, events)))
        else:
            self._send("application/json", json.dumps(events[-1]))

    def _answer(self, request: Json) -> list[Json]:
        """Return the events of the reply. Any request that is not for a completion gets a token count."""
        if "countTokens" not in self.path:
            if "/v1/messages" in self.path:
                return _answer_messages(self.model, request)
            for field, answer in _PROTOCOLS.items():
                if field in request:
                    return answer(self.model, request)
        return [{"totalTokens": 1}]

    def _read_body(self) -> bytes:
        if "content-length" in self.headers:
            return self.rfile.read(int(self.headers["content-length"]))
        chunks = b""  # chunked transfer encoding
        while size := int(self.rfile.readline(), 16):
            chunks += self.rfile.read(size)
            self.rfile.readline()
        return chunks

    def _send(self, kind: str, body: str) -> None:
        self.send_response(200)
        self.send_header("content-type", kind)
        self.send_header("content-length", str(len(body.encode())))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_: object) -> None:
        """Print nothing."""


def _format_event(event: Json) -> str:
    name = f"event: {event['type']}\n" if "type" in event else ""
    return f"{name}data: {json.dumps(event)}\n\n"


def _answer_messages(model: ScriptedModel, request: Json) -> list[Json]:
    """Answer in the format of Anthropic's Messages API."""
    messages = [message for message in request.get("messages", []) if message["role"] != "assistant"]
    blocks = list(chain.from_iterable(_parts(message["content"]) for message in messages))
    results = {block["tool_use_id"]: _join(block["content"]) for block in blocks if block["type"] == "tool_result"}
    step = model.next_step(request, [block["text"] for block in blocks if block["type"] == "text"], results)
    if isinstance(step, str):
        block: Json = {"type": "text", "text": step}
        start = {**block, "text": ""}
        delta = {"type": "text_delta", "text": step}
    else:
        tool, arguments = step
        block = {"type": "tool_use", "id": f"toolu_{uuid4().hex}", "name": tool, "input": arguments}
        start = {**block, "input": {}}
        delta = {"type": "input_json_delta", "partial_json": json.dumps(arguments)}
    usage = {"input_tokens": INPUT, "cache_read_input_tokens": CACHED, "output_tokens": OUTPUT}
    message: Json = {"type": "message", "role": "assistant", "content": [], "usage": usage}
    message |= {"model": request.get("model"), "id": f"msg_{uuid4().hex}"}  # Claude Code merges those with one id
    end = {"stop_reason": "end_turn" if isinstance(step, str) else "tool_use", "stop_sequence": None}
    if not request.get("stream"):
        return [{**message, **end, "content": [block]}]
    return [
        {"type": "message_start", "message": message},
        {"type": "content_block_start", "index": 0, "content_block": start},
        {"type": "content_block_delta", "index": 0, "delta": delta},
        {"type": "content_block_stop", "index": 0},
        {"type": "message_delta", "delta": end, "usage": usage},
        {"type": "message_stop"},
    ]


def _answer_responses(model: ScriptedModel, request: Json) -> list[Json]:
    """Answer in the format of OpenAI's Responses API. A tool in a namespace is named `namespace.tool`."""
    history = request["input"]
    prompts = [_join(entry["content"]) for entry in history if entry.get("role") in ("user", "developer")]
    results = {entry["call_id"]: _join(entry.get("output")) for entry in history if entry["type"].endswith("_output")}
    step = model.next_step(request, prompts, results)
    if isinstance(step, str):
        item: Json = {"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": step}]}
    else:
        tool, arguments = step
        namespace, _, name = tool.rpartition(".")
        item = {"type": "function_call", "call_id": uuid4().hex, "name": name, "arguments": json.dumps(arguments)}
        if namespace:
            item["namespace"] = namespace
    response = {"id": f"resp_{uuid4().hex}", "usage": _describe_usage("input_tokens", "output_tokens")}
    return [
        {"type": "response.created", "response": {"id": response["id"]}},
        {"type": "response.output_item.done", "output_index": 0, "item": item},
        {"type": "response.completed", "response": response},
    ]


def _answer_chat(model: ScriptedModel, request: Json) -> list[Json]:
    """Answer in the format of OpenAI's Chat Completions API."""
    messages = request["messages"]
    prompts = [_join(message["content"]) for message in messages if message["role"] == "user"]
    results = {message["tool_call_id"]: _join(message["content"]) for message in messages if message["role"] == "tool"}
    step = model.next_step(request, prompts, results)
    is_text = isinstance(step, str)
    message: Json = {"role": "assistant", "content": step if is_text else ""}
    if not isinstance(step, str):
        tool, arguments = step
        function = {"name": tool, "arguments": json.dumps(arguments)}
        message["tool_calls"] = [{"index": 0, "id": uuid4().hex, "type": "function", "function": function}]
    chunk = {"id": uuid4().hex, "object": "chat.completion.chunk", "created": 1, "model": "scripted"}
    end = {"index": 0, "delta": {}, "finish_reason": "stop" if is_text else "tool_calls"}
    usage = _describe_usage("prompt_tokens", "completion_tokens")
    return [
        {**chunk, "choices": [{"index": 0, "delta": message, "finish_reason": None}]},
        {**chunk, "choices": [{**end, "message": message}], "usage": usage},
    ]


def _answer_gemini(model: ScriptedModel, request: Json) -> list[Json]:
    """Answer in the format of Google's Gemini API."""
    contents = request["contents"]
    parts = list(chain.from_iterable(content["parts"] for content in contents if content.get("role") != "model"))
    responses = [part["functionResponse"] for part in parts if "functionResponse" in part]
    results = {response["id"]: json.dumps(response["response"]) for response in responses}
    step = model.next_step(request, [part["text"] for part in parts if "text" in part], results)
    if isinstance(step, str):
        part: Json = {"text": step}
    else:
        tool, arguments = step
        part = {"functionCall": {"id": uuid4().hex, "name": tool, "args": arguments}}
    candidate = {"index": 0, "content": {"role": "model", "parts": [part]}, "finishReason": "STOP"}
    usage = {"promptTokenCount": INPUT + CACHED, "cachedContentTokenCount": CACHED, "thoughtsTokenCount": REASONING}
    usage |= {"candidatesTokenCount": OUTPUT - REASONING, "totalTokenCount": INPUT + CACHED + OUTPUT}
    return [{"candidates": [candidate], "usageMetadata": usage}]


def _describe_usage(input_field: str, output_field: str) -> Json:
    """Return OpenAI's `usage` object, whose field names differ between its two APIs."""
    details = {
        f"{input_field}_details": {"cached_tokens": CACHED},
        f"{output_field}_details": {"reasoning_tokens": REASONING},
    }
    return {input_field: INPUT + CACHED, output_field: OUTPUT, "total_tokens": INPUT + CACHED + OUTPUT, **details}


_PROTOCOLS = {"input": _answer_responses, "messages": _answer_chat, "contents": _answer_gemini}
"""The function for each protocol, by a field that only its requests have."""


def _parts(content: Any) -> Iterator[Json]:
    """Yield the parts of a content, which is a text or a list of parts."""
    if isinstance(content, str):
        yield {"type": "text", "text": content}
    elif isinstance(content, list):
        yield from content


def _join(content: Any) -> str:
    return "\n".join(str(part.get("text", "")) for part in _parts(content))
