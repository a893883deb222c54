"""A stand-in for the model APIs of all agents, which answers with a fixed list of steps."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from claudebench.agents.setup.scripted_model import ScriptedModel, _Handler

if TYPE_CHECKING:
    import socket
    from collections.abc import Iterable

Json = dict[str, Any]
Call = tuple[str, Json]


class TooManyRequests(Exception):
    """A step that answers this request and all further ones with the status 429."""

    status = 429

    def __init__(self, error: Json, headers: dict[str, object]) -> None:
        self.body = json.dumps({"error": error}).encode()
        self.headers = headers


class UnknownModel(TooManyRequests):
    """The refusal of a request for a model that does not exist."""

    status = 404


Step = Call | str | TooManyRequests | Callable[[], Coroutine[Any, Any, object]]
"""A tool call, a text that ends the turn, or a function of the test that runs before the next step."""
SUBAGENT = "You are the helper."
"""A prompt with this text belongs to a subagent."""
WRONG_MODEL = "mistyped"
"""A request for a model with this in its name gets the status 404."""
SUMMARY = "a short summary"


class ScriptedApi(ScriptedModel):
    """Takes one step for each request. When none is left, it ends the turn.

    `results` has the text of each tool result, and `prompts` all that the agent has sent in the name of its user.
    `request` is the latest request of the conversation. `requests` has all, also those of subagents and for titles.
    """

    def __init__(self, steps: Iterable[Step], subagent_calls: Iterable[Call] = ()) -> None:
        super().__init__([])
        self.steps = list(steps)
        self._subagent_calls = list(subagent_calls)
        self.prompts = ""
        self._results: dict[str, str] = {}
        self._loop = asyncio.get_running_loop()
        self.request: Json = {}
        self.requests: list[Json] = []
        self.model_names: list[str] = []  # of the requests with tools
        self.credentials: set[str] = set()  # the keys and tokens of all requests
        self._http.RequestHandlerClass = type("Handler", (_RefusingHandler,), {"model": self})

    def serve_connection(self, connection: socket.socket) -> None:
        """Answer the requests on a connection that a proxy has accepted."""
        self._http.finish_request(connection, ("127.0.0.1", 0))

    def next_step(self, request: Json, prompts: list[str], results: dict[str, str]) -> Call | str:
        """Return the next tool call or text. `results` has the tool results of the conversation by the call's id."""
        self.prompts += "\n".join(prompts)
        self.requests.append(request)
        if not request.get("tools"):
            return SUMMARY
        if any(SUBAGENT in prompt for prompt in prompts):
            return self._subagent_calls.pop(0) if self._subagent_calls else "done"
        self.request = request
        self._results |= results
        self.results = list(self._results.values())
        while self.steps and callable(self.steps[0]):
            asyncio.run_coroutine_threadsafe(self.steps.pop(0)(), self._loop).result()  # type: ignore[operator]
        if self.steps and isinstance(self.steps[0], TooManyRequests):
            raise self.steps[0]
        return self.steps.pop(0) if self.steps else "done"  # type: ignore[return-value]


class _RefusingHandler(_Handler):
    model: ScriptedApi

    def _answer(self, request: Json) -> list[Json]:
        name = request.get("model") or self.path.rpartition("/")[2].partition(":")[0]  # Google's is in the path
        if WRONG_MODEL in name:
            message = f"The model `{name}` does not exist or you do not have access to it."
            raise UnknownModel({"type": "not_found_error", "code": 404, "message": message}, {})
        if request.get("tools"):
            self.model.model_names.append(name)
        self.model.credentials.update(filter(None, map(self.headers.get, ("authorization", "x-api-key"))))
        return super()._answer(request)

    def do_POST(self) -> None:  # noqa: N802 - the name of the base class
        try:
            super().do_POST()
        except ConnectionError:  # the agent was stopped during its request, or the test cuts the connection
            self.close_connection = True
        except TooManyRequests as refusal:
            self.send_response(refusal.status)
            headers = {"content-type": "application/json", "content-length": len(refusal.body), **refusal.headers}
            for name, value in headers.items():
                self.send_header(name, str(value))
            self.end_headers()
            self.wfile.write(refusal.body)
