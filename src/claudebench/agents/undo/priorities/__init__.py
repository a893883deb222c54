"""Decides which files are saved first, later or not at all, so that data never crowds out source files."""
