"""An index on one node: its definition, its structures and their upkeep."""
