"""Claude Code: its adapter and settings, and the checks that its hooks are in force."""
