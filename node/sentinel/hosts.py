"""Resolves host names to addresses.

Names are looked up in a thread, so that a slow name server never keeps a sentinel from noticing that a
primary is down. A result is refreshed after `FRESH_S`, and stays in use until the new answer arrives. So a
server that has moved is soon found at its new address.
"""

import ipaddress
import math
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass, field

import trio

from gossip.sentinel.model import Address

FRESH_S = 5.0


def resolve(host: str, may_ask: bool) -> Address | None:
    """The address with port 0; None if unresolvable. Blocks on the name server, so use it only at start."""
    literal = _literal(host)
    return literal if literal is not None or not may_ask else _look_up(host)


def _literal(host: str) -> Address | None:
    try:
        return Address(str(ipaddress.ip_address(host)), 0)
    except ValueError:
        return None


def _look_up(host: str) -> Address | None:
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:
        return None
    found.sort(key=lambda each: each[0] != socket.AF_INET)
    return Address(str(found[0][4][0]), 0, host)


@dataclass(slots=True)
class _Entry:
    address: Address | None = None
    asked_s: float = -math.inf
    is_asked: bool = False
    waiting: list[Callable[[], None]] = field(default_factory=list)


class HostResolver:
    """One sentinel's name cache. `may_ask` reads resolve-hostnames; `start` runs a task."""

    def __init__(self, may_ask: Callable[[], bool], start: Callable[..., None]) -> None:
        self._may_ask = may_ask
        self._start = start
        self._entries: dict[str, _Entry] = {}

    def find(self, host: str, port: int) -> Address | None:
        """The address; None if the name is unknown or not resolved yet."""
        literal = _literal(host)
        if literal is not None:
            return Address(literal.ip, port)
        if not self._may_ask():
            return None
        entry = self._entries.setdefault(host, _Entry())
        if not entry.is_asked and time.monotonic() - entry.asked_s > FRESH_S:
            entry.is_asked = True
            self._start(self._ask, host, entry)
        return None if entry.address is None else Address(entry.address.ip, port, host)

    def wait(self, host: str, then: Callable[[], None]) -> bool:
        """Calls `then` when the name server has answered; returns False if no lookup is pending."""
        entry = self._entries.get(host)
        if entry is None or not entry.is_asked:
            return False
        entry.waiting.append(then)
        return True

    async def _ask(self, host: str, entry: _Entry) -> None:
        entry.address = await trio.to_thread.run_sync(_look_up, host, abandon_on_cancel=True)
        entry.asked_s = time.monotonic()
        entry.is_asked = False
        waiting, entry.waiting = entry.waiting, []
        for then in waiting:
            then()
