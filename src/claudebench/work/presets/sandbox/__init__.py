"""Gives a coding agent its settings, its login and its conversations in the sandbox of `claudebench work`."""
