"""The commands of the general coordination server, one package for each subject."""
