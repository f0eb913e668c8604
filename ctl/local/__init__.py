"""Nodes on this machine: `start`, `stop`, `logs`, `destroy`, `adopt-copy` and `ctl node start`."""
