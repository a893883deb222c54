"""What a terminal shows live: the screens of `claudebench` and `claudebench work`, and the questions of agents."""
