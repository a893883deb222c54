"""Takes a task from its claim to a landed change."""
