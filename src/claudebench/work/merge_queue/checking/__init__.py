"""Runs the check on commits, several at once where that works, and decides what a failure means."""
