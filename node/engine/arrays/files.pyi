"""Arrays in RDB files. Importing this module registers the loader."""
