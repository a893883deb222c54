"""Traces: what the servers did for a request, read from their memory and from the event log."""
