"""Programs whose arguments are other commands or code."""
