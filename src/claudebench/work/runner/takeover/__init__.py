"""`claudebench task takeover`: the user works on a task by hand, and submits that work or hands it back."""
