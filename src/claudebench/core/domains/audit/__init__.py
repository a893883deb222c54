"""The audit: a tamper-evident copy of the event log in the SQL record, with commands to read and verify it."""
