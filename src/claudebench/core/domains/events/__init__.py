"""Commands for the event log, its consumer groups and their dead letters."""
