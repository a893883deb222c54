"""Confines the programs of a worktree with bubblewrap."""
