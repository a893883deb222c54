"""Issues as tasks, why a task waits, and what needs the user."""
