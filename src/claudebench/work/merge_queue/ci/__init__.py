"""What a project's CI runs, and which part of it the check leaves out."""
