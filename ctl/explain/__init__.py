"""`ctl cluster explain`."""
