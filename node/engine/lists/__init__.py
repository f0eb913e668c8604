"""Lists: sequences of strings, with fast access at both ends and lookup by index."""
