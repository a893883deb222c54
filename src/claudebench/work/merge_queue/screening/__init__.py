"""Keeps secrets and huge files out of commits, and secrets out of what a worker sends to the server."""
