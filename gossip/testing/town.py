"""The former name of `gossip.testing.instant`, for tests that were written with it."""

from gossip.testing.instant import SETTINGS, START_MS, E, FakeHost, M, Resident
from gossip.testing.instant import InstantCluster as Town

__all__ = ["SETTINGS", "START_MS", "E", "FakeHost", "M", "Resident", "Town"]
