"""Git worktrees for tasks and for the check, and the setup and check commands that run in them."""
