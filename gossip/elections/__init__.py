"""Redis's elections, and the changes of a node's role."""
