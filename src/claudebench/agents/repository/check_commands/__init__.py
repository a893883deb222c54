"""Detects the commands that set up and check a repository."""
