"""The preset of the agent in `agents/adapters/copilot/`."""
