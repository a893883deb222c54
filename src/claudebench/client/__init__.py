"""The Python client, which runs a server's commands, and Python workers. Neither imports the server."""
