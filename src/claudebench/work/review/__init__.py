"""Review: what the user sees of the agents' work, and the decisions to merge, reject or drop it."""
