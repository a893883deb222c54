"""Who sends a request: the user of the server, the holder of a token, or a browser that has signed in."""
