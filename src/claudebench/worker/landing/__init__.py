"""Turns tasks into checked commits: a worktree for each task, the check, and the branch on which changes land."""
