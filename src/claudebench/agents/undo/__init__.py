"""Saves a checkout's files before and after each tool call, and reverts what a call has changed (docs/adr/0120).

`snapshots.py` runs in the server and sends requests to a separate snapshot process (`process.py`, `requests.py`).
There, `scanner.py` finds changes, `authors.py` attributes them to calls, and `journal.py` stores them in SQLite.
For an undo, `plan.py` decides what to do with each file, and `restore.py` does it.
"""
