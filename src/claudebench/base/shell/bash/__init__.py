"""The language of bash: statements, words, redirections, and the commands that run more of it."""
