"""The changes of the merge queue: their states and revisions, and the decisions of review."""
