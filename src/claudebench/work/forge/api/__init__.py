"""The interface to a forge, and its HTTP clients for GitHub and Gitea."""
