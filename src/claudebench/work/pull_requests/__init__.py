"""Opens a pull request for each top-level task, and looks after it."""
