"""`ctl cluster verify`."""
