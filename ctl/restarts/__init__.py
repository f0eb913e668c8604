"""Rolling restarts, and `ctl cluster upgrade`."""
