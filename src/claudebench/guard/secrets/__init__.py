"""Removes secrets from a call before it is stored or shown."""
