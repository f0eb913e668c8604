"""`ctl cluster dashboard`."""
