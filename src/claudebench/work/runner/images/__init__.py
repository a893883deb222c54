"""Gives an agent the images that its task names, as files."""
