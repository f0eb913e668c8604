"""`ctl shell`: a client for clusters, single servers and primaries that sentinels watch."""
