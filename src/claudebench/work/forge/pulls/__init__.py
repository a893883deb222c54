"""Opens pull requests, returns their CI failures and reviews to the agents, and records how they end."""
