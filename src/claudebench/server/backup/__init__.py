"""Backup and restore of an installation (store, record, audit and keys) as one file.

The record is copied before the store, so a restored record may lag behind the store but is never ahead of it. The
projector of the restored server closes the lag from the event log. An embedded store is copied by a snapshot of the
engine. An external store is copied workspace by workspace, each in one atomic step.

A restore checks the whole file first, builds the new data directory next to the old one, and exchanges the two in one
step. If it is killed, the data directory is either the old or the new one.
"""
