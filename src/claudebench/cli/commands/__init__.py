"""The commands that call a server or start a fleet of their own. `cli/main.py` names the module of each."""
