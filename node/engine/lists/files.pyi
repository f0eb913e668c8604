"""Lists in RDB files. Importing this module registers their loaders."""
