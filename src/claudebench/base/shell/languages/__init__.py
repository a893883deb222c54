"""Finds what code in another language runs, deletes and writes."""
