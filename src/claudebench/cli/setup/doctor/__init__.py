"""`claudebench doctor`: checks an installation without changing it.

`run.py` lists the checks. Each one returns one finding.
"""
