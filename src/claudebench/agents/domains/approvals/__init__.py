"""The approval queue: tool calls of all agents that wait for a user's approval."""
