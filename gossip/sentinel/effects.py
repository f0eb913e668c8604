"""What the sentinel's core wants done: the values that `Core.drain()` returns, to be carried out in order.

A batch starts with Persist if durable state has changed, so that we never send a vote or an event that a
crash could undo. Events and scripts follow, then the network effects.
"""

from dataclasses import dataclass
from enum import Enum

from gossip.sentinel.messages import Hello, IsDownRequest
from gossip.sentinel.model import Address, LinkId


class Level(Enum):
    """An event's log level. WARNING events run the notification script; DEBUG events are not published."""

    DEBUG = "debug"
    VERBOSE = "verbose"
    NOTICE = "notice"
    WARNING = "warning"


@dataclass(frozen=True, slots=True)
class Persist:
    """Write sentinel.conf and sync it before any later effect. Without `at_once`, soon is enough: the change
    only concerns other instances, and would be discovered again.
    """

    at_once: bool


@dataclass(frozen=True, slots=True)
class Event:
    """Log and publish an event.

    `type` is the channel to publish on (`+sdown`), and `text` the message. `master` names the primary
    concerned, whose notification script gets the event; "" for none.
    """

    level: Level
    type: str
    text: str
    master: str = ""


@dataclass(frozen=True, slots=True)
class Log:
    """A log line that is not an event."""

    level: Level
    text: str


@dataclass(frozen=True, slots=True)
class ReconfigureClients:
    """Run the client-reconfig-script of this primary."""

    master: str
    leads: bool
    old: Address
    new: Address


@dataclass(frozen=True, slots=True)
class Open:
    """Connect, authenticate, and on a server subscribe to hello messages; report `opened` or `failed`.

    `master` names the primary whose settings apply to the connection.
    """

    link: LinkId
    address: Address
    master: str
    to_sentinel: bool


@dataclass(frozen=True, slots=True)
class Close:
    """Close a link that the core has forgotten, without reporting back."""

    link: LinkId


@dataclass(frozen=True, slots=True)
class SendPing:
    """Report `answered`."""

    link: LinkId


@dataclass(frozen=True, slots=True)
class AskInfo:
    """Report `informed`."""

    link: LinkId


@dataclass(frozen=True, slots=True)
class AskOther:
    """SENTINEL IS-MASTER-DOWN-BY-ADDR; report `heard_answer` for `master`."""

    link: LinkId
    master: str
    question: IsDownRequest


@dataclass(frozen=True, slots=True)
class PublishHello:
    link: LinkId
    hello: Hello


@dataclass(frozen=True, slots=True)
class Follow:
    """Send REPLICAOF with this address, or NO ONE without one. The server's clients are disconnected, so that
    they look up the primary again. The next INFO shows the result.
    """

    link: LinkId
    address: Address | None


@dataclass(frozen=True, slots=True)
class HandOver:
    """Send FAILOVER TO the replica: the primary pauses writes until the replica has caught up, then swaps
    roles with it. Report `handed_over`.
    """

    link: LinkId
    replica: Address
    timeout_ms: int


@dataclass(frozen=True, slots=True)
class SaveRole:
    """CONFIG REWRITE: FAILOVER has changed the server's role, but not its file."""

    link: LinkId


@dataclass(frozen=True, slots=True)
class KillScript:
    """SCRIPT KILL: the server answers BUSY for too long."""

    link: LinkId


@dataclass(frozen=True, slots=True)
class Crash:
    """SENTINEL SIMULATE-FAILURE: the process ends as if it had been killed."""

    when: str


Local = Event | Log | ReconfigureClients | Crash
Network = (
    Open | Close | SendPing | AskInfo | AskOther | PublishHello | Follow | HandOver | SaveRole | KillScript
)
Effect = Persist | Local | Network
