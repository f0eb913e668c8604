"""The protocol of the durable mode: see README.md."""
