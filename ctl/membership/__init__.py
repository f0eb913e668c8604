"""Which nodes form a cluster: `create`, `add-node` and `remove-node`."""
