"""Gemini CLI: its adapter and settings."""
