"""`ctl cluster memory`."""
