"""Previews: the application runs as a merge would leave it, so that the user can try a change first."""
