"""Reverts what a tool call, an agent or a task has changed in a checkout. The work is done in `claudebench.undo`."""
