"""A client's session: what the server remembers of a connection between commands.

A session knows nothing of sockets. What it needs of its connection is the `Transport` handed to it.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from typing import Protocol

from node.client.blocks import Block as Block  # re-exported
from node.engine.rights import Rights
from node.keyspace.database import Database
from node.registry.registry import Command
from node.resp.encode import Encoder
from node.client.call import Call
from node.client.queue import Queue, Watch
from node.client.subscriptions import Subscriptions
from node.client.tracked import Tracked


class ReplyMode(Enum):
    """CLIENT REPLY: whether replies are sent; SKIP_NEXT becomes SKIP for one command, then ON."""

    ON = 0
    OFF = 1
    SKIP_NEXT = 2
    SKIP = 3


class Transport(Protocol):
    """What a session may ask of its connection."""

    def send(self, data: bytes) -> None:
        """Queues bytes, to be sent at the end of the turn."""

    def send_paced(self, chunks: list[bytes]) -> None:
        """Queues a long reply; each turn sends one chunk of it, so other clients are served in between."""

    def send_with_next(self, data: bytes) -> None:
        """Sends at once, but lets the kernel hold the data until the next send or for 0.2 s.

        The data arrives even if this process dies, because the kernel has it.
        """

    def send_now(self) -> None:
        """Flushes the data that `send_with_next` left with the kernel."""

    def hold_next(self) -> None:
        """Holds the next reply, and all later ones, for replicas: see node.replication.confirmation."""

    def push(self, data: bytes) -> None:
        """Queues a message that is not a reply. It is sent after all replies, in this turn or a later one."""

    def close(self, after_output: bool) -> None:
        """Closes the connection, either after the queued output is sent or at once."""

    def resume(self) -> None:
        """Continues with the requests that waited while the session was blocked."""

    def trust(self) -> None:
        """The client has authenticated, or `moves_slots` now: the tighter bounds on requests are lifted."""

    def when_sent(self, callback: Callable[[], None]) -> None:
        """Calls `callback` once when all output is sent; never if the connection closes first."""

    def may_queue(self, size_bytes: int) -> bool:
        """Whether a reply that is being built may grow to this size. If not, the connection will close."""

    def output_bytes(self) -> int:
        """The bytes waiting to be sent."""

    def output_parts(self) -> int:
        """The number of pieces waiting to be sent."""

    def pending_bytes(self) -> int:
        """The buffered bytes of an incomplete request and of waiting requests."""

    def descriptor(self) -> int:
        """The socket's descriptor, -1 without one."""

    def waits_for(self) -> str:
        """The events that the socket is watched for: `r`, `w`, `rw`, or empty."""


class Gone:
    """The transport of a session whose connection has closed; all its methods do nothing."""

    def send(self, data: bytes) -> None:
        pass

    def send_paced(self, chunks: list[bytes]) -> None:
        pass

    def send_with_next(self, data: bytes) -> None:
        pass

    def send_now(self) -> None:
        pass

    def hold_next(self) -> None:
        pass

    def push(self, data: bytes) -> None:
        pass

    def close(self, after_output: bool) -> None:
        pass

    def resume(self) -> None:
        pass

    def trust(self) -> None:
        pass

    def when_sent(self, callback: Callable[[], None]) -> None:
        pass

    def may_queue(self, size_bytes: int) -> bool:  # noqa: ARG002  nothing is ever queued
        return True

    def output_bytes(self) -> int:
        return 0

    def output_parts(self) -> int:
        return 0

    def pending_bytes(self) -> int:
        return 0

    def descriptor(self) -> int:
        return -1

    def waits_for(self) -> str:
        return ""


class RestrictedUser(Protocol):
    """What a session knows of its user."""

    @property
    def is_restricted(self) -> bool: ...
    @property
    def rights(self) -> Rights: ...


class Session:
    """One client.

    `guarded` sends requests down the dispatcher's full path. That applies to all requests if the session is
    `peculiar` or `follows_reads` (for tracking); otherwise only to commands that the user's `rights` do not
    allow unconditionally. `only_queues` means that the session is peculiar only because of its open
    transaction: see node/compiled/transactions.pyx. The data plane serves `follows_reads` sessions itself.
    """

    __slots__ = (
        "address",
        "asking",
        "authenticated",
        "blocked",
        "call",
        "closing",
        "created_ms",
        "deny_blocking",
        "follows_reads",
        "follows_redirects",
        "from_primary",
        "guarded",
        "id",
        "imports",
        "is_plain",
        "is_replica",
        "last_command",
        "last_seen_ms",
        "lib_name",
        "lib_version",
        "local_address",
        "monitors",
        "moves_slots",
        "name",
        "no_evict",
        "no_touch",
        "only_queues",
        "over_tls",
        "password",
        "peculiar",
        "queue",
        "readonly",
        "reply_mode",
        "restricted",
        "rights",
        "speaks",
        "subscriptions",
        "taken",
        "taken_together",
        "total_commands",
        "tracked",
        "transport",
        "user",
        "watch",
    )

    def __init__(
        self, id: int, call: Call, transport: Transport, address: bytes, local_address: bytes
    ) -> None:
        self.id = id
        self.call = call
        call.session = self
        self.speaks = call.reply  # the client's protocol; a script's commands may reply in another
        self.transport = transport
        self.address = address
        self.local_address = local_address
        self.over_tls = False  # if so, it is given TLS ports: node.cluster.endpoints
        self.name = b""
        self.lib_name = b""
        self.lib_version = b""
        self.user = b"default"
        self.password = b""  # hash of the password it logged in with; empty if none was needed
        self.authenticated = True
        self.restricted = False  # its user may not do everything: see node.acl
        self.rights: Rights | None = None  # what such a user may do
        self.created_ms = self.last_seen_ms = 0  # steady time, set when it joins the node's clients
        self.last_command: Command | None = None
        self.total_commands = 0
        self.reply_mode = ReplyMode.ON
        self.readonly = False
        self.follows_redirects = False  # CLIENT CAPA redirect: node.dispatch.gates.redirecting
        self.asking = False
        self.imports = False  # CLIENT IMPORT-SOURCE: see node.server.importing
        self.no_evict = False
        self.no_touch = False
        self.monitors = False  # receives all commands: node.observe.monitor
        self.is_replica = False
        self.from_primary = False
        self.moves_slots = False  # another node's link for a slot migration: client limits do not apply
        self.blocked: Block | None = None
        self.queue: Queue | None = None  # the open transaction
        self.watch: Watch | None = None
        self.subscriptions: Subscriptions | None = None  # None rather than empty
        self.tracked: Tracked | None = None  # with CLIENT TRACKING: see node.dispatch.tracking
        self.deny_blocking = False  # its command runs in a transaction or script and must not block
        self.taken: Callable[[list[bytes]], bool] | None = (
            None  # sees each request first; True if it consumed the request
        )
        self.is_plain = True  # Python has run no command for it, so no service needs to know when it ends
        # Gets a batch before `taken` sees any of it; returns how many leading requests it has run.
        self.taken_together: Callable[[list[list[bytes]]], int] | None = None
        self.closing = False  # no further request is run
        self.peculiar = self.guarded = self.only_queues = self.follows_reads = False

    def end(self) -> None:
        """Drops the closed connection and the call, so that no cycle remains (node.base.collector)."""
        self.closing = True
        self.transport = Gone()
        del self.call.session

    def speak(self, encoder: Encoder) -> None:
        """Switches to another protocol version."""
        self.speaks = self.call.reply = encoder
        self.update_guard()

    def close_after_reply(self) -> None:
        """Closes the connection once the queued output, including the current reply, has been sent."""
        self.closing = True
        self.transport.close(after_output=True)

    def admitted(self, reply: bytes) -> bytes | None:
        """The reply, unless CLIENT REPLY suppresses it. Advances the SKIP state."""
        mode = self.reply_mode
        if mode is ReplyMode.ON:
            return reply
        if mode is ReplyMode.SKIP_NEXT:
            self.reply_mode = ReplyMode.SKIP
        elif mode is ReplyMode.SKIP:
            self.reply_mode = ReplyMode.ON
            self.update_guard()
        return None

    @property
    def in_subscriber_mode(self) -> bool:
        """Whether only a few commands are allowed, because RESP2 messages look like replies."""
        return self.subscriptions is not None and self.speaks.version == 2

    def restrict(self, user: RestrictedUser) -> None:
        """Applies the user's current rights to the session. Call `update_guard` afterwards."""
        self.restricted = user.is_restricted
        self.rights = user.rights if self.restricted else None

    @property
    def database(self) -> Database:
        """The current request's database; in a transaction, a queued SELECT may have changed it."""
        selected = None if self.queue is None else self.queue.selected
        return selected or self.call.db

    def update_guard(self) -> None:
        """Call after changing any state that the fast path does not check."""
        peculiar = (
            not self.authenticated
            or self.asking
            or self.from_primary
            or self.is_replica
            or self.monitors
            or self.follows_redirects
            or self.imports
            or self.in_subscriber_mode
            or self.taken is not None
            or self.reply_mode is not ReplyMode.ON
        )
        self.only_queues = self.queue is not None and not peculiar
        self.peculiar = peculiar or self.queue is not None
        self.follows_reads = self.tracked is not None and self.tracked.follows_commands
        self.guarded = self.peculiar or self.restricted or self.follows_reads
