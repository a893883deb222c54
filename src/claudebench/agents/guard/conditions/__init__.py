"""The conditions that a rule can have, and the checks whether a call meets them."""
