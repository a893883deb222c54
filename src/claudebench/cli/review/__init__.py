"""What `claudebench review` does and prints. Its help does not need these imports."""
