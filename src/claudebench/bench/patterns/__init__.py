"""`claudebench bench patterns`: one workload, with the strategies of all components on A, then B, then C.

`fleet` starts the servers and reads what they use, `load` is the agents and workers, `subscribers` the app of the
servers. `calls` measures the single calls of `scenarios`, which are what the 2025 assessment counts. `results` is what
was measured, and `tables` prints it beside the claims of the assessment.
"""
