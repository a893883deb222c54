"""Merges trees without a worktree, and combines changelog entries that git would report as a conflict."""
