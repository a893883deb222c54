"""What a terminal shows live: the screen of `claudebench` without a command, and the questions of agents."""
