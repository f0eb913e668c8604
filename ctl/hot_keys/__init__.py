"""`ctl cluster hot-keys`."""
