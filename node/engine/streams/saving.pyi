"""Saves streams to RDB files. Importing this module registers the writer."""
