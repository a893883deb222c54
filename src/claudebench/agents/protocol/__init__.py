"""What passes between ClaudeBench and any agent: arguments, hook events, instructions and transcripts."""
