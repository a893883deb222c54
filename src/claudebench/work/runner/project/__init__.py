"""Finds, tries and confirms the setup and check commands of a project."""
