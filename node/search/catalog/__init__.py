"""The definitions of all indexes: their changes, their exchange between nodes, and their files."""
