"""Parses, compares and highlights stored diffs. The server uses it on hostile text, so all work is bounded."""
