"""`claudebench fleet drill`: a fleet does tasks while its processes fail, and its event log must show no harm.

`plan` decides what fails when, `fleet` starts the processes and makes them fail, `invariants` has the promises that are
checked, `recovery` measures how long each fault was felt, and `html_report` shows all of it.
"""
