"""A stand-in for the model APIs of all agents, which answers with a fixed list of steps."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Coroutine
from itertools import chain
from typing import TYPE_CHECKING, Any
from uuid import uuid4

from claudebench.agents.claude_code import canary
from claudebench.agents.claude_code.canary import ScriptedModel

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

Json = dict[str, Any]
Call = tuple[str, Json]
Step = Call | str | Callable[[], Coroutine[Any, Any, object]]
"""A tool call, a text that ends the turn, or a function of the test that runs before the next step."""
SUBAGENT = "You are the helper."
"""A prompt with this text belongs to a subagent."""
SUMMARY = "a short summary"


class ScriptedApi(ScriptedModel):
    """Takes one step for each request. When none is left, it ends the turn.

    `results` has the text of each tool result, and `prompts` all that the agent has sent in the name of its user.
    """

    def __init__(self, steps: Iterable[Step], subagent_calls: Iterable[Call] = ()) -> None:
        super().__init__([])
        self.steps, self._subagent_calls = list(steps), list(subagent_calls)
        self.prompts = ""
        self._results: dict[str, str] = {}
        self._loop = asyncio.get_running_loop()
        self._http.RequestHandlerClass = type("Handler", (_Handler,), {"model": self})

    def next_step(self, request: Json, prompts: list[str], results: dict[str, str]) -> Call | str:
        """Return the next tool call or text. `results` has the tool results of the conversation by the call's id."""
        self.prompts += "\n".join(prompts)
        if not request.get("tools"):
            return SUMMARY
        if any(SUBAGENT in prompt for prompt in prompts):
            return self._subagent_calls.pop(0) if self._subagent_calls else "done"
        self._results |= results
        self.results = list(self._results.values())
        while self.steps and callable(self.steps[0]):
            asyncio.run_coroutine_threadsafe(self.steps.pop(0)(), self._loop).result()  # type: ignore[operator]
        return self.steps.pop(0) if self.steps else "done"  # type: ignore[return-value]

    def reply(self, request: Json) -> Json:
        """Return the next content block for Claude Code."""
        messages = [each for each in request.get("messages", []) if each["role"] != "assistant"]
        blocks = list(chain.from_iterable(_parts(each["content"]) for each in messages))
        results = {each["tool_use_id"]: _join(each["content"]) for each in blocks if each["type"] == "tool_result"}
        step = self.next_step(request, [each["text"] for each in blocks if each["type"] == "text"], results)
        if isinstance(step, str):
            return {"type": "text", "text": step}
        return {"type": "tool_use", "id": f"toolu_{uuid4().hex}", "name": step[0], "input": step[1]}


class _Handler(canary._Handler):
    model: ScriptedApi

    def do_GET(self) -> None:  # noqa: N802 - see http.server
        self._send("application/json", '{"object": "list", "data": [], "models": []}')

    def do_POST(self) -> None:  # noqa: N802
        if "/v1/messages" in self.path:
            super().do_POST()
            return
        request = json.loads(self._read_body())
        answer = next((answer for field, answer in _PROTOCOLS.items() if field in request), None)
        events = answer(self.model, request) if answer and "countTokens" not in self.path else [{"totalTokens": 1}]
        if "stream" in self.path or request.get("stream"):
            self._send("text/event-stream", "".join(f"data: {json.dumps(event)}\n\n" for event in events))
        else:
            self._send("application/json", json.dumps(events[-1]))

    def _read_body(self) -> bytes:
        if "content-length" in self.headers:
            return self.rfile.read(int(self.headers["content-length"]))
        chunks = b""
        while size := int(self.rfile.readline(), 16):
            chunks += self.rfile.read(size)
            self.rfile.readline()
        return chunks


def _answer_responses(api: ScriptedApi, request: Json) -> list[Json]:
    """Answer in the protocol of Codex. The name of a tool in a namespace has a dot."""
    items = request["input"]
    prompts = [_join(each["content"]) for each in items if each.get("role") in ("user", "developer")]
    results = {each["call_id"]: _join(each.get("output")) for each in items if each["type"].endswith("_output")}
    step = api.next_step(request, prompts, results)
    if isinstance(step, str):
        item: Json = {"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": step}]}
    else:
        namespace, _, name = step[0].rpartition(".")
        item = {"type": "function_call", "call_id": uuid4().hex, "name": name, "arguments": json.dumps(step[1])}
        item |= {"namespace": namespace} if namespace else {}
    usage = {"input_tokens": 1, "output_tokens": 1, "total_tokens": 2}
    return [
        {"type": "response.created", "response": {"id": "r"}},
        {"type": "response.output_item.done", "output_index": 0, "item": item},
        {"type": "response.completed", "response": {"id": "r", "usage": usage}},
    ]


def _answer_chat(api: ScriptedApi, request: Json) -> list[Json]:
    """Answer in the protocol of OpenCode."""
    messages = request["messages"]
    prompts = [_join(each["content"]) for each in messages if each["role"] == "user"]
    results = {each["tool_call_id"]: _join(each["content"]) for each in messages if each["role"] == "tool"}
    step = api.next_step(request, prompts, results)
    is_text = isinstance(step, str)
    message: Json = {"role": "assistant", "content": step if is_text else ""}
    if not is_text:
        function = {"name": step[0], "arguments": json.dumps(step[1])}
        message["tool_calls"] = [{"index": 0, "id": uuid4().hex, "type": "function", "function": function}]
    chunk = {"id": "c", "object": "chat.completion.chunk", "created": 1, "model": "scripted"}
    end = {"index": 0, "delta": {}, "finish_reason": "stop" if is_text else "tool_calls"}
    return [
        {**chunk, "choices": [{"index": 0, "delta": message, "finish_reason": None}]},
        {**chunk, "choices": [{**end, "message": message}], "usage": {"prompt_tokens": 1, "completion_tokens": 1}},
    ]


def _answer_gemini(api: ScriptedApi, request: Json) -> list[Json]:
    contents = request["contents"]
    parts = list(chain.from_iterable(each["parts"] for each in contents if each.get("role") != "model"))
    responses = [part["functionResponse"] for part in parts if "functionResponse" in part]
    results = {each["id"]: json.dumps(each["response"]) for each in responses}
    step = api.next_step(request, [part["text"] for part in parts if "text" in part], results)
    is_text = isinstance(step, str)
    part: Json = {"text": step} if is_text else {"functionCall": {"id": uuid4().hex, "name": step[0], "args": step[1]}}
    candidate = {"index": 0, "content": {"role": "model", "parts": [part]}, "finishReason": "STOP"}
    return [{"candidates": [candidate], "usageMetadata": {"totalTokenCount": 2}}]


_PROTOCOLS = {"input": _answer_responses, "messages": _answer_chat, "contents": _answer_gemini}
"""The function for each protocol, by a field that only its requests have."""


def _parts(content: Any) -> Iterator[Json]:
    """Yield the parts of a content, which is a text or a list of parts."""
    if isinstance(content, str):
        yield {"type": "text", "text": content}
    yield from content if isinstance(content, list) else ()


def _join(content: Any) -> str:
    return "\n".join(str(part.get("text", "")) for part in _parts(content))
