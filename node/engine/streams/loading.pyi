"""Loads streams from RDB files. Importing this module registers the loader."""
