"""The cluster bus on sockets: links opened and accepted, frames in and out.

The bus carries out the core's effects (open, send, close) and reports what happened (`BusEvents`); it decides
nothing. All links share one poller, so a link costs nothing while it is quiet. A *round* reports
what was read from the ready links, for at most SLICE_S. Frames are gathered per link until `flush`, which
takes one system call for each link. Bytes that the socket does not take wait until it is ready, so one slow
peer delays nobody. A connection attempt has no timeout here: the core closes a link that stays silent.

Published messages bypass the core. A link that carries them becomes *direct* (`node.cluster.link`): the event
loop reads it, also while the bus rests, and only its other frames wait for a round.

With tls-cluster a link starts with a handshake in which both nodes present certificates. An accepted link is
reported only after its handshake. At most HANDSHAKES_MAX accepted handshakes are in progress; further
connections wait in the kernel's queue.

Then the nodes prove that they are members (`node.cluster.opening`). The core knows nothing of that: it takes
the link for open, so a peer that hangs does not look like a dark machine, and its frames wait.
"""

import errno
import select
import socket
import sys
import time
from collections.abc import Awaitable, Callable, Hashable
from functools import partial
from operator import itemgetter
from typing import Protocol

import trio

from gossip import wire
from gossip.errors import WireError
from gossip.member import LinkId
from gossip.messages import Message
from gossip.settings import KEEPALIVE_MS
from node.base.accepting import ACCEPT_PAUSE_MS
from node.base.platform import (
    TCP_KEEPIDLE,
    new_poller,
    nonblocking_socket,
    tcp_retransmissions,
    tcp_silence_ms,
)
from node.cluster.link import BusLink, Traffic
from node.cluster.opening import Opening
from node.cluster.proofs import ANY_ADDRESS, Proofs, UnprovenError, address_of
from node.net.loop import EventLoop
from node.tls.socket import TlsSocket

SLICE_S = 0.002
"""Of CPU time: a node that is preempted must not cut its rounds short, and so have more of them."""
ACCEPTS_MAX = 128
HANDSHAKES_MAX = 32
WARNED_MAX = 1024

Report = tuple[int, Callable[[], None]]
"""Something that happened on a link, after the epoch by which it is sorted."""


class BusEvents(Protocol):
    """What the bus reports; what it has already read is reported even after CloseLink."""

    def accepted(self, peer_ip: str, local_ip: str) -> LinkId: ...
    def opened(self, link: LinkId) -> None: ...
    def failed(self, link: LinkId, *, refused: bool) -> None: ...
    def closed(self, link: LinkId) -> None: ...
    def received(self, link: LinkId, message: Message) -> None: ...
    def bad_frame(self, link: LinkId, problem: str) -> None: ...
    def admits(self, link: LinkId, kind: int | None) -> bool:
        """Whether a link's messages of this type (None: of every type) may reach subscribers."""

    def round(self, serve: Callable[[], None]) -> None:
        """Calls `serve`, which reports any number of events, and then calls `Bus.flush`."""


class TlsWrapper(Protocol):
    """Wraps a plain connection, `opened` by us or accepted, in TLS; returns None if the bus is plain."""

    def __call__(self, plain: socket.socket, /, *, opened: bool) -> TlsSocket | None: ...


class Bus:
    """All links of this node. `limit_exceeded_count` counts links closed for exceeding the send buffer limit.
    `warn` is called for failed handshakes, once per peer and reason. `rest_s` is how long to leave the links
    unread after a round. The loop's bus handler must call `serve` when it is readable.
    `serve_in` gets the seconds after which `serve` must be called without any input.
    """

    def __init__(
        self,
        events: BusEvents,
        loop: EventLoop,
        traffic: Traffic,
        *,
        timeout_s: Callable[[], float],
        rest_s: Callable[[], float],
        source_address: Callable[[], str | None],
        secure: TlsWrapper,
        proofs: Proofs,
        warn: Callable[[str], None],
        serve_in: Callable[[float], None],
    ) -> None:
        self._loop = loop
        self._traffic = traffic
        self._is_watched = False
        self._has_new_links = False  # since the links were last polled
        self._serve_in = serve_in
        self._events = events
        self._timeout_s = timeout_s
        self._rest_s = rest_s
        self._source_address = source_address
        self._secure = secure
        self._proofs = proofs
        self._openings: dict[BusLink, Opening] = {}
        self._meetings: set[LinkId] = set()
        self._warn = warn
        self._warned: dict[Hashable, str] = {}  # by peer: why the last handshake failed
        self._handshakes = 0  # of accepted connections
        self._listeners: dict[int, socket.socket] = {}  # by descriptor
        self._is_accepting = False
        self._nursery: trio.Nursery | None = None
        self._links: dict[LinkId, BusLink] = {}
        self._probes: set[LinkId] = set()
        self._poller = new_poller()
        self._polled: dict[int, BusLink] = {}  # by descriptor
        self._inbox: list[Report] = []  # the next one is last
        self._direct: set[BusLink] = set()  # polled by the event loop
        self._unread: set[BusLink] = set()  # for the next round, whatever the poller reports
        self._unsent: dict[BusLink, None] = {}  # with frames since the last `flush`
        self._encoded: tuple[Message | None, bytes] = (None, b"")
        self.limit_exceeded_count = 0

    async def run(self, listeners: list[socket.socket], started: Callable[[], None]) -> None:
        """Serves the bus until cancelled; `started` is called when links may be opened."""
        try:
            async with trio.open_nursery() as self._nursery:
                for listener in listeners:
                    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # connections inherit it
                    self._listeners[listener.fileno()] = listener
                self._set_accepting(True)
                self._set_watched(True)
                started()
                await trio.sleep_forever()
        finally:
            self._nursery = None
            self._set_watched(False)
            self.end_direct_delivery()
            self._poller.close()
            for listener in listeners:
                listener.close()
            for link in self._links.values():
                link.close()
            self._links.clear()

    # What the core wants

    def open(self, link_id: LinkId, ip: str, port: int, *, is_probe: bool, is_meet: bool = False) -> None:
        try:
            family = socket.AF_INET6 if ":" in ip else socket.AF_INET
            peer = nonblocking_socket(family)
        except OSError:  # our own shortage must not count as a machine's silence
            self._events.failed(link_id, refused=is_probe)
            return
        if is_probe:
            self._probes.add(link_id)
        if is_meet:
            self._meetings.add(link_id)
        link = self._links[link_id] = BusLink(self._traffic, link_id, peer, (ip, port), wire.FrameReader())
        try:
            peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # after a reset, macOS refuses it
            if source := self._source_address():
                peer.bind((source, 0))
            failure = peer.connect_ex(link.address)
        except OSError as failed:
            failure = failed.errno or errno.EIO
        if failure in (0, errno.EINPROGRESS):
            self._poll_for(link, select.POLLOUT)
            if not self._has_new_links:
                self._has_new_links = True
                self._serve_in(0)
        else:
            self._fail(link, refused=failure == errno.ECONNREFUSED)

    def send(self, link_id: LinkId, message: Message) -> None:
        """Gathers a frame for `flush`."""
        link = self._links.get(link_id)
        if link is not None:
            self._unsent[link] = None
            link.queue(self._frame(message))

    def flush(self) -> None:
        """Sends the gathered frames, and closes the links on which too much is left waiting."""
        unsent, self._unsent = self._unsent, {}
        for link in unsent:
            if link.is_open and not link.events & select.POLLOUT:
                self._write(link)
            if link.is_open and 0 < self._traffic.send_limit_bytes < link.unsent_bytes:
                self.limit_exceeded_count += 1
                self._end(link)

    def close(self, link_id: LinkId) -> None:
        link = self._links.pop(link_id, None)
        if link is None:
            return
        self._probes.discard(link_id)
        self._meetings.discard(link_id)
        self._openings.pop(link, None)
        self._set_direct(link, False)
        if not link.events:
            trio.lowlevel.notify_closing(link.socket)  # its handshake is waiting
        self._poll_for(link, 0)
        link.close()

    def keep_alive(self, link: LinkId) -> None:
        if (found := self._links.get(link)) is not None:
            keep_alive(_plain(found), KEEPALIVE_MS // 1000)

    def is_stuck(self, link: LinkId) -> bool:
        """Whether TCP has resent the same segment in vain, and so waits ever longer."""
        found = self._links.get(link)
        return found is not None and tcp_retransmissions(_plain(found)) > 1

    def silence_ms(self, link: LinkId) -> int:
        found = self._links.get(link)
        return sys.maxsize if found is None else tcp_silence_ms(_plain(found))

    def link(self, link_id: LinkId) -> BusLink | None:
        return self._links.get(link_id)

    def send_buffer_bytes(self, link_id: LinkId) -> int:
        """The bytes waiting to be sent on a link (CLUSTER LINKS)."""
        link = self._links.get(link_id)
        return link.unsent_bytes if link is not None else 0

    def unsent_bytes(self) -> int:
        """The bytes waiting to be sent on all links."""
        return sum([link.unsent_bytes for link in self._links.values()])

    def _frame(self, message: Message) -> bytes:
        """The message's bytes; one message sent on many links in a row is encoded once."""
        if self._encoded[0] is not message:
            self._encoded = (message, wire.encode(message))
        return self._encoded[1]

    # Published messages

    def serve_flagged(self) -> None:
        """Takes over what compiled code has left: unsent bytes, and frames for the next round."""
        while self._traffic.flagged:
            link = self._traffic.flagged.pop()
            self._set_direct(link, link.is_direct)
            self._unread.add(link)
            self._unsent[link] = None
        self.flush()
        if self._is_watched:  # else a round follows the rest
            self._serve_in(0)

    def include_direct_links(self) -> None:
        """Has the next round read them too, because the event loop has been held up."""
        self._unread |= self._direct

    def end_direct_delivery(self) -> None:
        """Makes each link ask again whether its messages are admitted."""
        for link in list(self._direct):
            self._set_direct(link, False)

    def _set_direct(self, link: BusLink, wanted: bool) -> None:
        link.is_direct = wanted
        if wanted == (link in self._direct):
            return
        if wanted:
            try:
                self._loop.add_to_any(link.socket.fileno(), link)
            except OSError:  # the loop can poll no more descriptors, so the rounds go on delivering
                link.is_direct = False
                return
            self._direct.add(link)
        else:
            self._loop.remove(link.socket.fileno())
            self._direct.remove(link)
        self._update_polling(link)

    def _deliver(self, link: BusLink, kind: int, frame: bytes) -> None:
        link.deliver(frame, self._events.admits(link.id, kind))
        if link.is_open and not link.has_ended:
            self._write(link)
            if not link.undelivered and self._events.admits(link.id, None):
                self._set_direct(link, True)

    # A round

    def serve(self) -> None:
        """Serves one round, and then rests if that is wanted. New links are likely to be ready at once."""
        if self._nursery is None:
            return
        had_new_links = self._has_new_links
        rest_s = self._rest_s() if self.hear() or had_new_links else 0
        if not self._inbox:
            self._set_watched(not rest_s)
            if rest_s or self._unread:
                self._serve_in(0 if self._has_new_links else rest_s)

    def _set_watched(self, wanted: bool) -> None:
        if wanted != self._is_watched:
            self._is_watched = wanted
            self._loop.poll_bus(self._poller.fileno() if wanted else -1)

    def hear(self) -> bool:
        """Serves one round now, if anything has happened; also for a caller that blocks the event loop."""
        if self._nursery is None:
            return False
        if not self._inbox:
            self._poll()
        if not self._inbox:
            return False
        self._events.round(self._report_slice)
        if self._inbox:
            self._serve_in(0)
        return True

    def _report_slice(self) -> None:
        """The first half, enough for most rounds, is wall time: reading the CPU's clock is a system call."""
        for clock in (time.monotonic, time.thread_time):
            end_s = clock() + SLICE_S / 2 if self._inbox else 0
            while self._inbox and clock() < end_s:
                _, report = self._inbox.pop()
                report()

    def _poll(self) -> None:
        """Fills the inbox from all links that are ready.

        A voter refuses a request once it has heard of a later epoch, so reports are sorted by their messages'
        epochs. That keeps each link's order.
        """
        inbox: list[Report] = []
        self._has_new_links = False
        for descriptor, events in self._poller.poll(0):
            link = self._polled.get(descriptor)
            if link is None:
                inbox.append((0, partial(self._accept, self._listeners[descriptor])))
            elif link in self._openings:
                self._prove(link, self._openings[link].advance, inbox)
            elif not link.is_open:
                inbox.append((0, partial(self._connected, link)))
            else:
                if events & select.POLLOUT:
                    self._write(link)
                if events != select.POLLOUT:
                    self._read(link, inbox)
        while self._unread:
            self._read(self._unread.pop(), inbox)
        self._inbox = sorted(inbox, key=itemgetter(0))[::-1]

    def _read(self, link: BusLink, inbox: list[Report]) -> None:
        """Adds the link's messages, or its end."""
        epoch = 0
        self._unread.discard(link)
        try:
            for kind, data in link.receive():
                if kind:
                    inbox.append((epoch, partial(self._deliver, link, kind, data)))
                    continue
                for message in link.reader.feed(data):
                    if message.header is not None:
                        epoch = max(epoch, message.header.current_epoch)
                        if link.may_offer_receipts and message.header.run:  # only Shoal sends a run ID
                            link.offer_receipts()
                    inbox.append((epoch, partial(self._events.received, link.id, message)))
            if link.has_ended:
                link.reader.end()
                inbox.append((epoch, partial(self._end, link)))
        except WireError as wrong:
            inbox.append((epoch, partial(self._events.bad_frame, link.id, str(wrong))))
        if link in self._direct:
            self._set_direct(link, link.is_direct)

    def _write(self, link: BusLink) -> None:
        link.write()
        self._update_polling(link)

    def _update_polling(self, link: BusLink) -> None:
        reading = 0 if link.is_direct else select.POLLIN
        self._poll_for(link, reading | select.POLLOUT if link.unsent_bytes else reading)

    def _poll_for(self, link: BusLink, events: int) -> None:
        if events == link.events:
            return
        descriptor = link.socket.fileno()
        if not events:
            self._poller.unregister(descriptor)  # closing would not do it: a child may hold the socket
            del self._polled[descriptor]
        elif link.events:
            self._poller.modify(descriptor, events)
        else:
            self._poller.register(descriptor, events)
            self._polled[descriptor] = link
        link.events = events

    def _end(self, link: BusLink) -> None:
        self.close(link.id)
        self._events.closed(link.id)

    # New links

    def _start(self, task: Callable[..., Awaitable[None]], *args: object) -> None:
        assert self._nursery is not None, "the bus is not running"
        self._nursery.start_soon(task, *args)

    def _begin(self, link: BusLink, local: tuple[str, int] | None = None) -> None:
        """Starts the proofs. An accepted link has a `local` address."""
        opening = self._openings[link] = Opening(self._proofs, link.socket, link.address[0])
        self._poll_for(link, select.POLLIN)
        if local is None:
            address = ANY_ADDRESS if link.id in self._meetings else address_of(*link.address)
            step: Callable[[], bool] = partial(opening.dial, address)
        else:
            opening.listen(local)
            step = opening.advance
        reports: list[Report] = []
        self._prove(link, step, reports)
        self._inbox[:0] = reports
        if reports or link in self._unread:
            self._serve_in(0)

    def _prove(self, link: BusLink, step: Callable[[], bool], inbox: list[Report]) -> None:
        try:
            if not step():
                return
        except (OSError, UnprovenError) as failed:
            self._poll_for(link, 0)
            inbox.append((0, partial(self._end, link)))
            if isinstance(failed, UnprovenError):
                self._proofs.count_refusal()
                what = f"on the bus: refused the node at {link.address[0]}"
                self._log_failure(what, str(failed), key=(what, str(failed), time.monotonic() // 60))
            return
        received = self._openings.pop(link).received
        link.begin(received)
        self._write(link)
        if received:
            self._unread.add(link)

    def end_slow_openings(self) -> None:
        """Call now and then. The core replaces its own links, but leaves the accepted ones alone."""
        since_s = time.monotonic() - self._timeout_s()
        for link in [link for link, each in self._openings.items() if each.began_s < since_s]:
            if link.may_offer_receipts:
                self._end(link)

    def _fail(self, link: BusLink, *, refused: bool) -> None:
        self.close(link.id)
        self._events.failed(link.id, refused=refused)

    def _connected(self, link: BusLink) -> None:
        """Handles the outcome of a connection attempt."""
        plain = link.socket
        if link.id not in self._links:
            return
        assert isinstance(plain, socket.socket)
        if failure := plain.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            self._fail(link, refused=failure == errno.ECONNREFUSED)
            return
        if link.id in self._probes:
            link.begin(b"")
            self._poll_for(link, select.POLLIN)
            self._events.opened(link.id)
        elif (secured := self._secure(plain, opened=True)) is None:
            self._begin(link)
            self._events.opened(link.id)
        else:
            self._poll_for(link, 0)
            link.socket = secured
            self._start(self._secure_opened, link, secured)

    async def _secure_opened(self, link: BusLink, peer: TlsSocket) -> None:
        failure = await self._shake(peer) if link.id in self._links else ""
        if link.id not in self._links:
            return
        ip, port = link.address
        self._log_failure(f"connecting to a cluster node at {ip} port {port}", failure)
        if failure:
            self._fail(link, refused=False)
        else:
            self._begin(link)
            self._events.opened(link.id)

    def _set_accepting(self, wanted: bool) -> None:
        if wanted != self._is_accepting:
            self._is_accepting = wanted
            for descriptor in self._listeners:
                if wanted:
                    self._poller.register(descriptor, select.POLLIN)
                else:
                    self._poller.unregister(descriptor)

    def _accept(self, listener: socket.socket, most: int = ACCEPTS_MAX) -> None:
        """Accepts one connection, and leaves the next one to the next report."""
        if not (self._is_accepting and most):
            return
        try:
            peer, address = listener.accept()
        except BlockingIOError:
            return
        except OSError as failed:
            self._log_failure("accepting a cluster node's connection", failed.strerror or str(failed))
            self._set_accepting(False)
            self._start(self._accept_later)
            return
        self._inbox.append((0, partial(self._accept, listener, most - 1)))
        peer.setblocking(False)
        secured = self._secure(peer, opened=False)
        if secured is None:
            self._accepted(peer, address[:2], peer.getsockname()[:2])
        else:
            self._handshakes += 1
            self._set_accepting(self._handshakes < HANDSHAKES_MAX)
            self._start(self._secure_accepted, secured, address[:2], peer.getsockname()[:2])

    async def _accept_later(self) -> None:
        await trio.sleep(ACCEPT_PAUSE_MS / 1000)
        self._set_accepting(self._handshakes < HANDSHAKES_MAX)

    def _accepted(
        self, peer: socket.socket | TlsSocket, address: tuple[str, int], local: tuple[str, int]
    ) -> None:
        link_id = self._events.accepted(address[0], local[0])
        link = self._links[link_id] = BusLink(self._traffic, link_id, peer, address, wire.FrameReader())
        link.may_offer_receipts = True
        self._has_new_links = True
        self._begin(link, local)

    async def _secure_accepted(
        self, peer: TlsSocket, address: tuple[str, int], local: tuple[str, int]
    ) -> None:
        try:
            failure = await self._shake(peer)
        except BaseException:
            peer.close()
            raise
        self._handshakes -= 1
        self._set_accepting(True)
        self._log_failure(f"accepting a cluster node's connection from {address[0]}", failure)
        if failure:
            peer.close()
        else:
            self._accepted(peer, address, local)

    async def _shake(self, peer: TlsSocket) -> str:
        """Does the TLS handshake; returns why it failed, or "" on success."""
        with trio.move_on_after(self._timeout_s()):
            return await _do_handshake(peer)
        return f"no TLS handshake within {self._timeout_s():g} s"

    def _log_failure(self, what: str, failure: str, key: Hashable = None) -> None:
        """Warns of a failure only if it differs from the last one, since links are retried constantly."""
        key = key or what
        if not failure:
            self._warned.pop(key, None)
        elif self._warned.get(key) != failure:
            if len(self._warned) >= WARNED_MAX:
                self._warned.clear()
            self._warned[key] = failure
            self._warn(f"Error {what}: {failure}")


def keep_alive(peer: socket.socket, period_s: int) -> None:
    """Has a keepalive sent whenever the connection has been silent for that long."""
    peer.setsockopt(socket.IPPROTO_TCP, TCP_KEEPIDLE, period_s)
    peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, period_s)
    peer.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)


def _plain(link: BusLink) -> socket.socket:
    return link.socket.plain if isinstance(link.socket, TlsSocket) else link.socket


async def _do_handshake(peer: TlsSocket) -> str:
    """Does the TLS handshake; returns why it failed, or "" on success."""
    try:
        while events := peer.handshake():
            if events == select.POLLOUT:
                await trio.lowlevel.wait_writable(peer)
            else:
                await trio.lowlevel.wait_readable(peer)
    except OSError as failed:
        return str(failed)
    except trio.ClosedResourceError:
        return "closed by this node"
    return ""
