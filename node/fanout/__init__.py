"""Queries over all keys, which run in time slices and, in a cluster, on every shard: see README.md."""
