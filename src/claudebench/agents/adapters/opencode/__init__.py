"""OpenCode: its adapter and settings, and the plugin that sends its events."""
