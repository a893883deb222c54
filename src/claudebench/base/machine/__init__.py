"""Facts about the machine on which a process runs: its repositories, their workspaces, users and lock files."""
