"""What the requests of agents to their models use: tokens and dollars."""
