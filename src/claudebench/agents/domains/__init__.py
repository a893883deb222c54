"""The server's commands for coding agents, one package for each subject."""
