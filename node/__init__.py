"""Shoal's server process; README.md is the map."""

OF_SHOAL = True  # distinguishes this package from others of the same name (shoal/commands.py)
