"""Coding agents: connects them to the server, checks their tool calls, and tracks their sessions, usage and changes.

`domains/` and `ledger/` are the server's commands and Lua for agents. The other packages need no server.
"""
