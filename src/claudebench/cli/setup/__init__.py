"""The commands that set up this machine and run its server."""
