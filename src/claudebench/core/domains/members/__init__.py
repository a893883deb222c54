"""The people who share a server. Each server keeps a copy of them in `core/cluster/members.py`."""
