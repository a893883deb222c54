"""Path leases: two agents do not change the same file of a checkout at the same time.

The first change of a file takes a lease for the session, which `hook.pre_tool` does by itself with `lease.take`.
"""
