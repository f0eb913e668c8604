"""Sorted sets: their storage, commands and file format."""
