"""The server process: composes the domains of all parts, and adds transports, access, the dashboard and backups."""
