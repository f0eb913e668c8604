"""The state of a cluster: `status`, `nodes` and `check`."""
