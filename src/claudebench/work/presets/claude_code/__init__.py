"""The preset of the agent in `agents/adapters/claude_code/`."""
