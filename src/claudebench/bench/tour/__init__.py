"""`claudebench demo server`: a tour of the server, whose steps are named after the assessment's components.

`run.py` has the list of steps, and `steps.py` their commands and checks. `fleet.py` starts the store and the servers.
`terminal.py` runs and shows the commands, in a folder that `scratch_folder.py` removes. `shop.py` and `load.py` are
programs that the tour copies into that folder.
"""
