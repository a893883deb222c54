"""The merge queue: checks each change on top of all landed work, then adds it to the landing branch."""
