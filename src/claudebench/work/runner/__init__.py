"""The worker of `claudebench work`: takes each task from its claim to a landed change."""
