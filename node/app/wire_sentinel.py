"""Wires a sentinel to the parts of the process that it needs."""

from __future__ import annotations

import os
import random
import secrets
import socket
from collections.abc import Sequence
from typing import TYPE_CHECKING

from node.config.file import Line
from node.sentinel.service import SentinelDeps, Sentinels
from node.tls.socket import TlsSocket

if TYPE_CHECKING:
    from node.app.parts import Parts

CRASHED = 99
"""The exit status of SENTINEL SIMULATE-FAILURE."""


def make_sentinels(parts: Parts, lines: Sequence[Line]) -> Sentinels:
    """`lines` are the configuration lines that start with `sentinel`. Raises ConfigFileError."""

    def secure(plain: socket.socket) -> TlsSocket | None:
        client = parts.tls.to_primary()
        return None if client is None else TlsSocket.over(plain, client.context, server_side=False)

    def crash(why: str) -> None:
        parts.log.warning(why)
        os._exit(CRASHED)

    deps = SentinelDeps(
        poller=parts.loop,
        publish=lambda channel, message: parts.pubsub.receive(channel, message),
        settle=parts.loop.settle,
        secure=secure,
        crash=crash,
    )
    rng = random.Random(secrets.randbits(64))
    return Sentinels(parts.config, parts.log, lines, deps, rng)
