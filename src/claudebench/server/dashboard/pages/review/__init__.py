"""The page `/review`: a list of the work that waits for the user, and one open change.

The diff has its own URL, which the browser requests once. Live updates cover the rest of the page. Their URL names the
open revision and its digest, so an update can announce a newer revision, but never shows it.
"""
