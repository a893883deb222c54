"""Runs an agent or another program for a task: its arguments, processes, pauses and budgets."""
