"""Connections to the nodes of a cluster: one per node, opened on first use and kept while a verb runs.

Blocking commands that must run concurrently on one node each get a `lane`, which is a separate connection.
Each database gets its own connection too, so a connection never changes its selected database.
No connection is handed out before `ctl.core.execute.connect.identity` has checked who answers on it.
"""

import os
import resource
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, replace
from types import TracebackType
from typing import Self

import trio

from ctl.core.execute.connect.identity import IdentityCheck, IdentityError
from ctl.core.execute.connect.large_requests import pipeline_of_any_size
from ctl.core.execute.connect.tls import TlsOptions, tls_client
from ctl.errors import CtlError, UnreachableError
from ctl.snapshot import Address
from node.resp.client import Client, LinkError, Reply, ReplyError, TimedOut

DEFAULT_TIMEOUT_S = 5.0
OPEN_FILES = 8192
NODES_PER_SECOND = 50
"""Timeouts grow by a second for this many nodes, since a reply may wait while ctl reads all the others."""
# Transient errors: a node is loading, a failover or key migration is in progress, or a link broke.
PASSING_ERRORS = ("IOERR", "TRYAGAIN", "LOADING", "MASTERDOWN", "CLUSTERDOWN", "BUSY")

Command = tuple[str | int | bytes, ...]


@dataclass(frozen=True, slots=True)
class Credentials:
    """The login and transport. Without a password there is no AUTH; without `tls` nothing is encrypted.
    While the password is being changed, `fallbacks` are tried on a node that refuses it.
    """

    user: str | None = None
    password: str | None = None
    tls: TlsOptions | None = None
    fallbacks: tuple[str, ...] = ()


def login_state(credentials: Credentials) -> object:
    """A value that changes when passwords or certificates are rotated."""
    tls = credentials.tls
    paths = filter(None, (tls.ca_file, tls.certificate, tls.key) if tls else ())
    return credentials, [os.path.getmtime(path) for path in paths if os.path.exists(path)]


def allow_connections() -> None:
    """Raises the soft limit on open files, usually 1024, so that it allows several connections per node."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = OPEN_FILES if hard == resource.RLIM_INFINITY else min(hard, OPEN_FILES)
    if soft != resource.RLIM_INFINITY and soft < wanted:
        resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))


class Fleet:
    """Sends commands to nodes by address. Raises the errors of `node.resp.client.Client`; IdentityError is
    one of its LinkErrors. A broken connection is reopened on the next call.
    """

    def __init__(
        self, credentials: Credentials, *, timeout_s: float = DEFAULT_TIMEOUT_S, needs_info: bool = True
    ) -> None:
        """Raises UsageError for unusable certificates.

        Unless it `needs_info`, a node that denies the user INFO still has a view, whose `info` is empty.
        """
        self.needs_info = needs_info
        self._credentials = credentials
        self._base_timeout_s = timeout_s
        self._addresses: set[Address] = set()
        self._tls = tls_client(credentials.tls) if credentials.tls else None
        self._clients: dict[tuple[Address, int, int], Client] = {}
        self._locks: dict[tuple[Address, int, int], trio.Lock] = {}
        self._identities = IdentityCheck(self.connect)

    @property
    def credentials(self) -> Credentials:
        """The credentials that the fleet logs in with."""
        return self._credentials

    @property
    def secure(self) -> bool:
        """Whether the connections use TLS."""
        return self._tls is not None

    @property
    def _timeout_s(self) -> float:
        return self._base_timeout_s + len(self._addresses) // NODES_PER_SECOND

    async def client(
        self, address: Address, lane: int = 0, db: int = 0, timeout_s: float | None = None
    ) -> Client:
        """Returns the connection to a node, opened on first use.

        Also raises ReplyError if the node has no such database.
        """
        return await self._client(address, lane, db, timeout_s or self._timeout_s)

    async def _client(self, address: Address, lane: int, db: int, timeout_s: float) -> Client:
        where = (address, lane, db)
        self._addresses.add(address)
        async with self._locks.setdefault(where, trio.Lock()):
            if (known := self._clients.get(where)) is not None:
                await known.close_if_hung_up()
            if known is not None and not known.closed:
                await self._identify(known, address, timeout_s)  # it may have been opened for anybody
                return known
            async with _closed_on_error(await self.connect(address.expecting(None))) as client:
                await self._identify(client, address, timeout_s)
                if db:
                    await client.call("SELECT", db)
            self._clients[where] = client
            return client

    async def connect(self, address: Address) -> Client:
        """A new, unshared connection, which the caller must close."""
        async with _closed_on_error(await self._log_in_at(address)) as client:
            await self._identify(client, address, self._timeout_s)
            return client

    async def _identify(self, client: Client, address: Address, timeout_s: float) -> None:
        if self._identities.is_due(client, address):
            with trio.move_on_after(timeout_s) as silence:
                await self._identities.require(client, address)
            if silence.cancelled_caught:
                raise TimedOut(client.peer, f"no answer within {timeout_s:g} s")

    async def _log_in_at(self, address: Address) -> Client:
        password = self._credentials.password
        for fallback in self._credentials.fallbacks:
            try:
                return await self._connect(address, password)
            except ReplyError as error:
                if error.code != "WRONGPASS":
                    raise
            password = fallback
        return await self._connect(address, password)

    async def _connect(self, address: Address, password: str | None) -> Client:
        return await Client.connect(
            address.host,
            address.port,
            timeout_s=self._timeout_s,
            username=self._credentials.user,
            password=password,
            tls=self._tls,
        )

    async def log_in(self, password: str | None, former: str | None) -> None:
        """Reconnects with `password` from now on; falls back to `former` on a node that refuses it."""
        fallbacks = () if former is None else (former,)
        self._credentials = replace(self._credentials, password=password, fallbacks=fallbacks)
        await self.disconnect()

    def fall_back_to(self, former: str) -> bool:
        """Sets the fallback of `log_in`, unless there is one. Returns whether it did."""
        if self._credentials.fallbacks or former == self._credentials.password:
            return False
        self._credentials = replace(self._credentials, fallbacks=(former,))
        return True

    async def disconnect(self, node: Address | None = None) -> None:
        """Closes the connections to `node`, or to all nodes; the next command reconnects."""
        for client in [client for where, client in self._clients.items() if node in (where[0], None)]:
            await client.aclose()

    async def retain(self, nodes: set[Address]) -> None:
        """Closes and forgets the connections to all other nodes."""
        self._addresses &= nodes
        for where in [where for where in self._locks if where[0] not in nodes]:
            del self._locks[where]
            if client := self._clients.pop(where, None):
                await client.aclose()

    async def call(
        self, address: Address, *args: str | int | bytes, timeout_s: float | None = None, db: int = 0
    ) -> Reply:
        limit_s = self._timeout_s if timeout_s is None else timeout_s
        try:
            client = await self._client(address, 0, db, limit_s)
        except IdentityError as error:
            if not error.permits(args):
                raise
            client = await self.client(address.expecting(None), db=db)
        return await client.call(*args, timeout_s=limit_s)

    async def pipeline(
        self,
        address: Address,
        commands: Sequence[Sequence[str | int | bytes]],
        *,
        timeout_s: float | None = None,
        lane: int = 0,
        db: int = 0,
        any_size: bool = False,
    ) -> list[Reply]:
        limit_s = self._timeout_s if timeout_s is None else timeout_s
        client = await self._client(address, lane, db, limit_s)
        if any_size:
            return await pipeline_of_any_size(client, commands, limit_s)
        return await client.pipeline(commands, timeout_s=limit_s)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.disconnect()


class LiveFleet(Fleet):
    """Fails at once for the `absent` addresses, each of which might cost a timeout in every step."""

    def __init__(self, credentials: Credentials, absent: Collection[Address | None]) -> None:
        super().__init__(credentials)
        self._absent = absent

    async def connect(self, address: Address) -> Client:
        if address in self._absent:
            raise LinkError(str(address), "it has failed")
        return await super().connect(address)


@asynccontextmanager
async def _closed_on_error(client: Client) -> AsyncIterator[Client]:
    try:
        yield client
    except BaseException:
        await client.aclose()
        raise


async def concurrently(tasks: Iterable[Callable[[], Awaitable[None]]]) -> None:
    """Runs the tasks concurrently. The first failure cancels the others and is raised without a group."""
    try:
        async with trio.open_nursery() as nursery:
            for task in tasks:
                nursery.start_soon(task)
    except BaseExceptionGroup as group:
        raise primary_exception(group) from None


@contextmanager
def as_ctl_errors() -> Iterator[None]:
    """Unwraps exception groups, and raises CtlError for a node that is lost or refuses a command."""
    try:
        try:
            yield
        except BaseExceptionGroup as group:
            raise primary_exception(group) from None
    except LinkError as error:
        raise UnreachableError(str(error)) from error
    except ReplyError as error:
        raise CtlError(f"a node refused a command: {error.text}") from error


def primary_exception(group: BaseExceptionGroup[BaseException]) -> BaseException:
    """Picks the exception to report from a group: a cancellation only if there is nothing else."""
    leaves = list(_leaves(group))
    return next((leaf for leaf in leaves if not isinstance(leaf, trio.Cancelled)), leaves[0])


def _leaves(error: BaseException) -> Iterable[BaseException]:
    if isinstance(error, BaseExceptionGroup):
        for each in error.exceptions:
            yield from _leaves(each)
    else:
        yield error
