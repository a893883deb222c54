"""Translates the languages of other shells to bash."""
