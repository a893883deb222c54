"""Finds the parts of a change that weaken the check, run later on the user's machine, or hide from review."""
