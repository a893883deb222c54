"""Reads, checks, signs, layers and indexes rules files."""
