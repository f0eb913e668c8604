"""Dictionaries of suggestions. Importing this module registers the type and its loader."""
