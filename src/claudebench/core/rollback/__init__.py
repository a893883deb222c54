"""Notices that a workspace went back in time, and keeps the store from issuing a number twice."""
