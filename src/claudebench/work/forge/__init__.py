"""Clients for forges: the sites that host a repository with its issues and pull requests."""
