"""Runs of `claudebench work` in the background."""
