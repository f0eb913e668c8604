"""Queries of nodes: topology, settings, users, persistence and key counts."""
