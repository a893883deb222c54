"""Saves the files that are too large for the snapshot database."""
