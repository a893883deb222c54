"""GitHub Copilot CLI: its adapter and settings."""
