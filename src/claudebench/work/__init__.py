"""`claudebench work`: agents do the tasks of a backlog, and a merge queue lands their checked changes."""
