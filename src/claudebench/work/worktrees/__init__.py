"""Git worktrees for tasks and for the check, and the setup, check and commit hooks that run in them."""
