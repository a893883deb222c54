"""Finds and masks secrets in texts."""
