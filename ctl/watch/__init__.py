"""`ctl cluster watch`."""
