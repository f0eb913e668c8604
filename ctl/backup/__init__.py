"""`ctl cluster backup` and `restore`."""
