"""What happened lately, reduced from the event log to a few numbers for charts."""
