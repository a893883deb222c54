"""Commands about the server: health, workspace state, metrics, the list of commands, strategies and the SQL record.

A metric without a measurement is left out of the reply; it is never reported as 0.
"""
