"""Adds the hooks and the MCP server of claudebench to the settings files of agents, and removes them.

`json_text` changes a text and keeps the rest of it. `settings_files` writes all files of an agent or none,
and can restore them. `canary` tries the result in a real session, with `scripted_model` as its model.
"""
