"""The series of one pull request: its branch, its history and the server's record of it."""
