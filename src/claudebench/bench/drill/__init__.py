"""`claudebench fleet drill`: a fleet runs tasks while its processes fail. The event log must show that none was harmed.

`plan` decides what fails when, `fleet` starts the processes and makes them fail, `invariants` has the promises that are
checked, `recovery` measures the recovery times, and `html_report` shows the results.
"""
