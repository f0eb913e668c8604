"""Primaries, replicas and voters: `failover` and `voters`."""
