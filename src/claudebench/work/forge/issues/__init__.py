"""Keeps the backlog in step with the issues on a forge."""
