"""Runs an agent or another program for a task: its processes, sandbox, pauses and budgets."""
