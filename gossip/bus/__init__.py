"""Links, membership, heartbeats and failure detection."""
