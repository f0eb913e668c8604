"""`ctl cluster doctor`."""
