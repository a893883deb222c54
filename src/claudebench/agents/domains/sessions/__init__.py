"""Sessions of coding agents. Each session, and each subagent in it, is an instance that exists from its first hook.

`tools` is the shared task list as agents use it, and `turns` has the text that agents receive at the start of a session
and at the end of a turn. `todos` has the private plan of each session.
"""
