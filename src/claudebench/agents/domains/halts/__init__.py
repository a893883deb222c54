"""The emergency stop for agents. Each server keeps a copy of the halts in `core/cluster/halts.py`."""
