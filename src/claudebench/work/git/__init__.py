"""Runs Git, and reads its commits, diffs and LFS files."""
