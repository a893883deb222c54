"""Keeps an agent of `claudebench work` from going around the check and the review.

These rules apply to a call that has a `worktree`. They are code, so no rules file can change them.
"""
