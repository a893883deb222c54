"""Codex: its adapter and settings."""
