"""Backlog to commits: `claudebench work` lets agents do tasks, and a merge queue lands their checked changes.

`domains/` and `ledger/` run in the server, and keep the records of changes, issues and pull requests. Everything else
runs on the machine that has the checkout.
"""
