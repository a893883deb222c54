"""The terminal output of `claudebench review`. It is imported on first use, so that `--help` stays fast."""
