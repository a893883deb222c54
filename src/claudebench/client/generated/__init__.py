"""The typed methods and results of the clients, which `scripts/reference.py` generates from the commands."""
