"""Closes a trunk that no longer gets through although the bus does, as behind a new firewall rule.

Whether a machine is dark is for `gossip.bus.silence` to say. A trunk cannot tell: while its node is too busy
to read, the kernel sends no keepalives, and probes the closed window ever more rarely. So a trunk gets the
node timeout, and only what was sent and never acknowledged counts.
"""

import math
import socket

from node.base.platform import tcp_retransmissions, tcp_silence_ms
from node.cluster.bus import keep_alive
from node.net.listen import KEEPIDLE_MAX_S
from node.net.streams import Trunk

KEEPALIVES = 10
"""The kernel ends an idle connection after so many periods without an answer."""


def close_if_blocked(trunk: Trunk, timeout_ms: int) -> None:
    """Call about once a second."""
    if trunk.closing:
        return
    peer = socket.socket(fileno=trunk.fd)
    try:
        if not peer.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE):
            keep_alive(peer, min(math.ceil(timeout_ms / 1000 / KEEPALIVES), KEEPIDLE_MAX_S))
        is_blocked = tcp_retransmissions(peer) and tcp_silence_ms(peer) >= timeout_ms
    finally:
        peer.detach()
    if is_blocked:
        trunk.close("the node's port does not answer")
