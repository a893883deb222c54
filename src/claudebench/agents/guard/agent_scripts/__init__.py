"""Shell scripts that an agent writes in one call and runs in a later one.

The guard keeps no state. `writes` reports the scripts that a call writes, and the server passes them back with a later
call that names one. `runs` then finds the commands that the agent's changes add to that call.
"""
