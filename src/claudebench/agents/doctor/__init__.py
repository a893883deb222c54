"""Finds the installed agents, and checks that the guard and the tools work in each."""
