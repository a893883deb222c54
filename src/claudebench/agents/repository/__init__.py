"""What hooks need to know about an agent's repository: its checkouts, and its setup and check commands."""
