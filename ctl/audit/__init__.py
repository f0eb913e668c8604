"""`ctl cluster audit`."""
