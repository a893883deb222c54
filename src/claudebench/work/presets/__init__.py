"""How `claudebench work` starts each coding agent, reads its output, and confines it."""
