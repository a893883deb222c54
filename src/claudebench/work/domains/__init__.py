"""The server's commands for `claudebench work`, one package for each subject."""
