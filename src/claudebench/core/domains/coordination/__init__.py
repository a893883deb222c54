"""Coordination of instances: locks, votes, shared state and batches.

The docstring of each feature names its authority, its states and its failures.
"""
