"""The task loop, and Python functions as tasks. Workers use the client, not the server."""
