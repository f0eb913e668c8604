"""`ctl sentinel`: a primary that sentinels monitor."""
