"""`python -m benchmarks.compare`: finds the layer in which a commit needs more CPU time than an earlier one.

`commit` writes the source of both into a temporary folder, `measurement` runs their servers side by side and sends
them the `workload`, and `verdict` decides.
"""
