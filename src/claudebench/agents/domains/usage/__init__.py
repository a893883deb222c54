"""Counts the tokens and dollars that agents spend on model requests, and enforces budgets."""
