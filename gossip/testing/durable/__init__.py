"""The simulator with replication, files and clients in detail, for the durable mode. Not a stable API."""
