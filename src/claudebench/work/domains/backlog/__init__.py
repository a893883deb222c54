"""The backlog: issues, comments, an agent's questions, why a task waits, and what needs the user."""
