"""The record: a copy of the event log in SQL, kept longer than the log itself.

One server of the fleet holds the role `projector`. It reads the log from the last recorded position and writes each
batch in one transaction: the events, the rows that the projections of the domains derive from them, and the new
position. So the record always matches a past state of the store, also after a crash.

Invariants:
- A batch is written only if the recorded position is where the batch starts, so no batch is written twice.
- No command waits for SQL, except reads of the record itself.
- Each projected row stores the position of the last event that changed it.
- If the store loses events that were recorded, they stay in `events`, marked as lost.
"""
