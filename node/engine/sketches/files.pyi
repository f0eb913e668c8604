"""The probabilistic types in RDB files. Importing this module registers the loaders."""
