"""JSON documents in RDB files. Importing this module registers the loader and the writer."""
