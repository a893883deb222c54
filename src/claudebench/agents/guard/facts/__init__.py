"""What a call does, whatever the rules are: its tool, options, hosts, SQL and changed files."""
