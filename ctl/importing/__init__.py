"""`ctl cluster import`."""
