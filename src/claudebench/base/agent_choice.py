"""Parses `AGENT[:MODEL]`, with which a run or a task chooses its coding agent, such as `claude:haiku`."""

from __future__ import annotations

import re
from typing import NamedTuple

from claudebench.base.known_agents import KNOWN_AGENTS
from claudebench.errors import nearest

AGENT_ALIASES = {alias: agent for agent in KNOWN_AGENTS.values() for alias in (agent.name, agent.program)}
AGENT_ALIASES |= {"opencode2": KNOWN_AGENTS["opencode"], "gemini-cli": KNOWN_AGENTS["gemini"]}
"""The agent for each name under which it can be chosen or started."""
CHOICE_CHARACTERS_MAX = 220
# A model comes from untrusted tasks. It must not look like an option, nor contain the separators of a queue's name.
_MODEL = re.compile(r"[A-Za-z0-9][A-Za-z0-9._:/@#\[\]-]{0,199}")


class AgentChoice(NamedTuple):
    """An agent's program name, and a model. An empty model leaves the choice to the run, or to the agent's settings."""

    agent: str
    model: str = ""

    def __str__(self) -> str:
        return f"{self.agent}:{self.model}" if self.model else self.agent


def split_agent(text: str) -> AgentChoice:
    """Split a text at its first colon, without validation. Further colons belong to the model."""
    agent, _, model = text.partition(":")
    return AgentChoice(agent, model)


def is_same_agent(first: str, second: str) -> bool:
    """Return whether two choices differ at most in their model."""
    return split_agent(first).agent == split_agent(second).agent


def parse_agent(text: str) -> AgentChoice:
    """Validate a choice, and replace an alias such as `claude-code` with the agent's program name.

    Raises:
        ValueError: the agent is unknown, or the model cannot be a model's name.
    """
    name, model = split_agent(text)
    agent = AGENT_ALIASES.get(name.lower())
    if not agent:
        programs = [known.program for known in KNOWN_AGENTS.values()]
        similar = nearest(name[:40], programs)
        guess = f" (did you mean {similar}?)" if similar else ""
        choices = f"use one of {', '.join(programs)}, or add a model, as in claude:haiku"
        raise ValueError(f"the agent {name[:40]!r} is not known{guess}; {choices}")
    if ":" in text and not _MODEL.fullmatch(model):
        rule = "use up to 200 letters, digits and ._:/@#[]-, and begin with a letter or digit"
        raise ValueError(f"{model[:40]!r} is not a model's name; {rule}")
    return AgentChoice(agent.program, model)
