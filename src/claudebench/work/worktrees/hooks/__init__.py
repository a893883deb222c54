"""Runs a repository's `pre-commit` and `commit-msg` hooks on a task's change."""
