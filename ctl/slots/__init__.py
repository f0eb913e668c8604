"""Slot moves: `reshard` and `rebalance`."""
