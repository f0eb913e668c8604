"""Connections to the other nodes: finding them, logging in, and retrying requests."""
