"""A stand-in for the model APIs of all agents, which answers with a fixed list of steps."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from claudebench.agents.scripted_model import ScriptedModel

if TYPE_CHECKING:
    from collections.abc import Iterable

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
