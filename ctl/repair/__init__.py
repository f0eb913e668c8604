"""`ctl cluster fix`."""
