"""One package for each supported agent: its hook events, settings files, transcripts and canary session."""
