"""Saves the files of checkouts around tool calls, and takes back what a call has changed (docs/adr/0120).

`snapshots.py` is the part in the server. Everything else runs in a second process, which `process.py` starts with.
"""
