"""Options of `create` and `simulate` for the variants of the durable mode."""

WITH_A_REPLICA = ("--node-option=cache=no", "--node-option=min-replicas-to-acknowledge=1")
"""Every write waits for a replica."""
OR_ALONE = (*WITH_A_REPLICA, "--node-option=min-replicas-policy=shrink")
"""The same, but the last node of a shard goes on writing."""
