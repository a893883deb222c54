"""Makes the paths of a call absolute, classifies them and matches them with globs."""
