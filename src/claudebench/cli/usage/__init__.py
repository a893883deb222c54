"""`claudebench usage` and `claudebench budget`."""
