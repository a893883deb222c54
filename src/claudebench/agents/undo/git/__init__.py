"""Separates the work of an agent from what git did to a checkout. No git command runs on the checkout."""
