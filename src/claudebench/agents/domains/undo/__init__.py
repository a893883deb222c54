"""Reverts what a tool call, an agent or a task has changed in a checkout. `agents/undo/` does the work."""
