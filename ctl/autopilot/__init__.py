"""`ctl cluster autopilot`: keeps a cluster in its declared shape."""
