"""What sentinels say to each other.

`Hello` is published every two seconds on `__sentinel__:hello` at each monitored server, and to each sentinel.
It identifies the sender, and gives a primary's name, address and config epoch. `IsDownRequest` and
`IsDownReply`

Source: https://redis.io/docs/latest/operate/oss_and_stack/management/sentinel/
"""

import re
from dataclasses import dataclass

from gossip.sentinel.model import NOBODY, Address, RunId

HELLO_CHANNEL = "__sentinel__:hello"
_FIELDS = 8
_RUN_ID = re.compile(r"[0-9a-f]{40}")
_NAME = re.compile(r"[^\x00-\x20,\x7f]+")
_EPOCH_MAX = 2**64 - 1


@dataclass(frozen=True, slots=True)
class Hello:
    """The message with which a sentinel announces itself and its view of a primary.

    `sentinel` is the sender's address; an empty ip stands for the one at which the receiver reaches us.
    """

    sentinel: Address
    run_id: RunId
    current_epoch: int
    master_name: str
    master: Address
    config_epoch: int

    def text(self) -> str:
        s, m = self.sentinel, self.master
        return (
            f"{s.hostname or s.ip},{s.port},{self.run_id},{self.current_epoch},"
            f"{self.master_name},{m.hostname or m.ip},{m.port},{self.config_epoch}"
        )

    @classmethod
    def parse(cls, text: str) -> Hello | None:
        """Parse a hello; None if it is invalid, since anybody may publish on the channel."""
        fields = text.split(",")
        if len(fields) != _FIELDS:
            return None
        ip, port, run_id, current_epoch, name, master_ip, master_port, config_epoch = fields
        numbers = [_number(field) for field in (port, master_port, current_epoch, config_epoch)]
        if None in numbers or not is_run_id(run_id) or not is_master_name(name) or not ip:
            return None
        at, master_at, current, config = (number or 0 for number in numbers)
        if not (0 < at < 1 << 16 and 0 < master_at < 1 << 16 and master_ip):
            return None
        return cls(Address(ip, at), run_id, current, name, Address(master_ip, master_at), config)


def is_master_name(name: str) -> bool:
    """Whether a hello can carry the name."""
    return _NAME.fullmatch(name) is not None


def is_run_id(text: str) -> bool:
    return _RUN_ID.fullmatch(text) is not None


def _number(text: str) -> int | None:
    if not (text.isascii() and text.isdigit() and len(text) <= 20):
        return None
    value = int(text)
    return value if value <= _EPOCH_MAX else None


@dataclass(frozen=True, slots=True)
class IsDownRequest:
    """SENTINEL IS-MASTER-DOWN-BY-ADDR.

    `candidate` wants to lead the failover in `epoch`; it is NOBODY when no vote is requested.
    """

    master: Address
    epoch: int
    candidate: RunId = NOBODY


@dataclass(frozen=True, slots=True)
class IsDownReply:
    """The reply to SENTINEL IS-MASTER-DOWN-BY-ADDR.

    `leader` has the answering sentinel's vote in `leader_epoch`; NOBODY when no vote was requested.
    """

    is_down: bool
    leader: RunId = NOBODY
    leader_epoch: int = 0
