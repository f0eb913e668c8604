"""Time series in RDB files. Importing this module registers the loader."""
