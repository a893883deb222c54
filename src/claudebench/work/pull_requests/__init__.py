"""The branch, the description and the server's record of a pull request. `pull_sync` opens and follows it."""
