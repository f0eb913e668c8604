"""The options of administrative commands, which a server parses without importing the state machine."""

from enum import Enum


class SlotAction(Enum):
    """What CLUSTER SETSLOT does to a slot."""

    MIGRATING = "MIGRATING"
    IMPORTING = "IMPORTING"
    STABLE = "STABLE"
    NODE = "NODE"


class FailoverMode(Enum):
    """The variants of CLUSTER FAILOVER; see `gossip.elections.failover`."""

    NORMAL = "NORMAL"
    FORCE = "FORCE"
    TAKEOVER = "TAKEOVER"
