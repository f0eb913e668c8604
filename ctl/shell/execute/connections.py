"""The shell's connections, and the settings (login, protocol, database, fieldsets) that they all share.

Unlike a `Client`, a connection reads RESP3 and waits for as long as a command blocks.
"""

import select
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

import hiredis
import trio

from ctl.core.execute.connect.fleet import DEFAULT_TIMEOUT_S, Credentials, Fleet
from ctl.core.execute.connect.identity import Arguments, IdentityCheck, IdentityError
from ctl.core.execute.read.gather import behind_proxy
from ctl.pin import Answer, Pin, server_ids
from ctl.shell.plan.attributes import AttributeFilter
from ctl.shell.plan.table import Argv
from ctl.snapshot import OTHER_NODE, Address, parse_info
from node.resp.client import BufferedStream, ConnectionLost, LinkError, ReplyError, TimedOut, encode_command

type Value = Any
"""A RESP2 or RESP3 reply, as hiredis returns it. An error is a ReplyError."""
SilenceHandler = Callable[[Address], Awaitable[None]]
"""Called periodically while a node sends nothing. Raises LinkError to end the wait."""

SETTINGS = frozenset(
    ["auth", "hello", "readonly", "readwrite", "select"]
    + [f"client|{name}" for name in ("no-evict", "no-touch", "setinfo", "setname")]
    + [f"himport|{name}" for name in ("discard", "discardall", "prepare")]
)
"""Commands that change the state of a connection."""
CONFINE = "script|confine"
_FIELDSET = "himport "
_INCOMPLETE = object()
_DRAIN_S = 0.05


class NoAnswerError(ReplyError):
    """Stands in for the reply of a node that could not be reached, or was lost."""


class OtherServerError(NoAnswerError):
    """A new connection has not reached the single server that the session began with."""


def unconfirmed(reason: object) -> NoAnswerError:
    return NoAnswerError(f"UNCONFIRMED {reason}; the command may have run, and was not sent again")


def not_run(reason: object) -> NoAnswerError:
    return NoAnswerError(f"UNREACHABLE {reason}; the command did not run")


async def time_out(node: Address) -> None:
    raise TimedOut(str(node), f"no answer within {DEFAULT_TIMEOUT_S:g} s")


class Connection:
    """Its methods raise LinkError. After that or a cancellation, `is_usable` is false."""

    def __init__(self, node: Address, stream: BufferedStream, pushes: list[Value]) -> None:
        self.node = node
        self.proxied_by: Address | None = None
        """If `node` is a proxy port, the member that has accepted the connection."""
        self.settings: dict[str, Argv] = {}
        self.on_silence: SilenceHandler = time_out
        self._stream = stream
        self._pushes = pushes
        self._reader = hiredis.Reader(replyError=ReplyError, notEnoughData=_INCOMPLETE)
        self._attributes = AttributeFilter()
        self._unanswered = 0
        self.is_closed = False
        self.is_identified = False
        self.refuses_to_confine = False
        transport, _ = stream.detach()
        transport = transport.transport_stream if isinstance(transport, trio.SSLStream) else transport
        assert isinstance(transport, trio.SocketStream)
        self.source = Address(*transport.socket.getsockname()[:2])
        self._readable = select.poll()
        self._readable.register(transport.socket, select.POLLIN)

    @property
    def is_idle(self) -> bool:
        return not (self.is_closed or self._unanswered)

    def record(self, settings: dict[str, Argv]) -> None:
        if "auth" in settings:  # the node may give this user another answer
            self.settings.pop(CONFINE, None)
        self.settings |= settings

    async def is_usable(self) -> bool:
        """Notices a connection that ended while idle, where a write would be left in doubt needlessly."""
        try:
            with trio.move_on_after(_DRAIN_S):  # a TLS record may carry no data
                while self.is_idle and self._readable.poll(0):
                    await self._read()
        except ConnectionLost:
            await self.aclose()
        return self.is_idle

    async def call(self, *commands: Arguments) -> list[Value]:
        return await self.pipeline(commands)

    async def pipeline(self, commands: Sequence[Arguments]) -> list[Value]:
        await self.send(commands)
        return [await self.reply() for _ in commands]

    async def send(self, commands: Sequence[Arguments]) -> None:
        self._unanswered += len(commands)
        await self._stream.send(b"".join(map(encode_command, commands)))

    async def reply(self) -> Value:
        while isinstance(value := await self.receive(), hiredis.PushNotification):
            self._pushes.append(value)
        self._unanswered -= 1
        return value

    async def receive(self) -> Value:
        """The next reply or push message."""
        while (value := self._parse()) is _INCOMPLETE:
            with trio.move_on_after(DEFAULT_TIMEOUT_S) as silence:
                await self._read()
            if silence.cancelled_caught:
                await self.on_silence(self.proxied_by or self.node)
        return value

    async def _read(self) -> None:
        self._reader.feed(self._attributes.filter(await self._stream.read_some()))

    def _parse(self) -> Value:
        try:
            return self._reader.gets()
        except (hiredis.ProtocolError, TypeError) as error:  # TypeError: an array is the key of a map
            raise ConnectionLost(str(self.node), f"sent an unreadable reply ({error})") from error

    async def aclose(self) -> None:
        self.is_closed = True
        with trio.CancelScope(shield=True):
            await self._stream.aclose()


class Pool:
    """One connection to each node. `settings` holds the commands that each must have run before its use.

    `pin` is set for a session with a single server, or with a cluster that hides its members.
    """

    def __init__(self, credentials: Credentials, on_silence: SilenceHandler = time_out) -> None:
        self.settings: dict[str, Argv] = {}
        self.pushes: list[Value] = []
        self.pin: Pin | None = None
        if credentials.password is not None:
            login = [credentials.user, credentials.password] if credentials.user else [credentials.password]
            self.settings["auth"] = [b"AUTH", *(each.encode(errors="surrogateescape") for each in login)]
        self._fleet = Fleet(replace(credentials, password=None))
        self._identities = IdentityCheck(self.connect)
        self._on_silence = on_silence
        self._connections: dict[Address, Connection] = {}

    @property
    def db(self) -> int:
        return int(self.settings["select"][1]) if "select" in self.settings else 0

    @property
    def waiting(self) -> list[Connection]:
        """The open connections that owe a reply."""
        return [each for each in self._connections.values() if not (each.is_idle or each.is_closed)]

    def source_for(self, node: Address) -> Address | None:
        """Our end of the connection to `node`."""
        return self._connections[node].source if node in self._connections else None

    def remember(self, name: str, argv: Argv, connection: Connection) -> None:
        """Records a command of SETTINGS that has succeeded on `connection`."""
        changed = settings_in(name, argv)
        if name == "himport|discardall":
            fieldsets = (each for each in self.settings if each.startswith(_FIELDSET))
            changed = {each: [argv[0], b"DISCARD", self.settings[each][2]] for each in fieldsets}
        self.settings |= changed
        connection.record(changed)

    async def get(self, node: Address, command: Sequence[bytes] = ()) -> Connection:
        """Raises LinkError, or ReplyError if the node refuses a setting. `command` is what will be sent."""
        connection = await self._usable(node)
        try:
            await self._prepare(connection, node)
        except IdentityError as error:
            if not error.permits(command):
                raise
        if self.pin and not (connection.is_identified or node.expected):
            await self._require_pinned(connection, self.pin)
        return connection

    async def get_proxy(self, port: Address, members: Iterable[Address]) -> Connection:
        """Like `get`, for a proxy port. Any of `members` may answer there, since they can share it."""
        connection = await self._usable(port)
        if not connection.proxied_by:
            await self._log_in(connection)
            [info] = await connection.call(("INFO", "cluster"))
            if isinstance(info, ReplyError):
                raise IdentityError(str(port), info.text)
            node = behind_proxy(port, info, secure=self._fleet.secure)
            member = next((each for each in members if node and each.expected == node.expected), None)
            if member is None:
                await connection.aclose()
                raise IdentityError(str(port), f"{OTHER_NODE}, which is not a member")
            connection.proxied_by, connection.is_identified = member, True
        await self._prepare(connection, port)
        return connection

    async def _usable(self, node: Address) -> Connection:
        connection = self._connections.get(node)
        if connection is None or not await connection.is_usable():
            if connection is not None:
                await connection.aclose()
            connection = self._connections[node] = await self._open(node)
        return connection

    async def keep_to(self, server: Address) -> None:
        """Pins the server that answers now. If none does, the first command reports that."""
        self.pin = Pin()
        with suppress(LinkError, ReplyError):
            await self.get(server)

    async def _require_pinned(self, connection: Connection, pin: Pin) -> None:
        [reply] = await connection.call(("INFO",))
        if isinstance(reply, bytes):
            info = parse_info(reply.decode(errors="replace"))
            if not pin.accepts([Answer(server_ids(info))]):
                raise OtherServerError(not_run(f"{connection.node} has restarted, or is another server").text)
            if info.get("cluster_enabled") == "1":  # the topology takes over, if the user may read it
                [lines] = await connection.call(("CLUSTER", "NODES"))
                self.pin = pin if isinstance(lines, ReplyError) else None
        connection.is_identified = not (isinstance(reply, ReplyError) and reply.code == "NOAUTH")

    async def connect(self, node: Address) -> Connection:
        """Like `get`, but the connection is new, and the caller must close it."""
        connection = await self._open(node)
        try:
            await self._prepare(connection, node)
        except BaseException:
            await connection.aclose()
            raise
        return connection

    async def _open(self, node: Address) -> Connection:
        """The fleet cannot check who answers, since the login is one of the settings."""
        return Connection(node, (await self._fleet.connect(node.expecting(None))).stream, self.pushes)

    async def _log_in(self, connection: Connection) -> None:
        await self.configure(connection, ["auth"] if "auth" in self.settings else [])

    async def _prepare(self, connection: Connection, node: Address) -> None:
        await self._log_in(connection)
        await self._identities.require(connection, node)
        await self.configure(connection)
        connection.on_silence = self._on_silence

    async def configure(self, connection: Connection, names: Sequence[str] | None = None) -> None:
        """Applies the settings with these `names`, or all.

        A node may refuse a fieldset or SCRIPT CONFINE, and serve on.
        """
        for name in sorted(self.settings) if names is None else names:  # AUTH comes first
            if name in ("readonly", CONFINE) and connection.proxied_by:  # a proxy port refuses them
                continue
            if connection.settings.get(name) != (argv := self.settings[name]):
                [reply] = await connection.call(argv)
                if name == CONFINE:
                    connection.refuses_to_confine = isinstance(reply, ReplyError)
                if not isinstance(reply, ReplyError) or name == CONFINE:
                    connection.record({name: argv})
                elif not name.startswith(_FIELDSET):
                    raise reply
                elif name in connection.settings:  # it still has the former fields
                    await connection.aclose()
                    raise reply

    async def disconnect(self) -> None:
        for connection in self._connections.values():
            await connection.aclose()


def settings_in(name: str, argv: Argv) -> dict[str, Argv]:
    """HELLO is split up, so that a later AUTH or CLIENT SETNAME replaces only its own part."""
    if name == "client|setinfo":
        return {f"{name} {argv[2].lower()!r}": argv}
    if name in ("himport|discard", "himport|prepare"):
        return {f"{_FIELDSET}{argv[2]!r}": argv}
    if name != "hello":
        return {"readonly" if name == "readwrite" else name: argv}
    settings = {"hello": argv[:2]} if len(argv) > 1 else {}
    options = argv[2:]
    while options:
        if options[0].upper() == b"AUTH":
            settings["auth"], options = options[:3], options[3:]
        else:
            settings["client|setname"], options = [b"CLIENT", *options[:2]], options[2:]
    return settings
