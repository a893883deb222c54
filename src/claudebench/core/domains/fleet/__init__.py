"""The servers of one store: which of them leads a workspace, and which reach each other."""
