"""Allows one ctl at a time, by a lock in the cluster with an owner and a lease.

The lock is the string key `{shoal-ctl}:lock`, taken with SET NX PX. Its value says who holds it, since when
and for which verb, and ends in a unique token. While the holder works, it checks the value and renews the
lease three times per lease period. A killed ctl renews nothing, so the key expires one lease later and nobody
has to steal it. A ctl that finds the lock taken watches it for one lease period. If it is not renewed, its
holder is gone, and the waiting ctl gets the lock.

The commands are GET, SET, GETEX, PTTL and DEL on one key, supported by Redis since 6.2, Valkey and Shoal. The
key is in an ordinary slot and found by MOVED and ASK like any key, so its slot may be one that is moving.

A shard may refuse or pause writes, and the change may be the remedy for that. ctl then holds the lock by a
*claim*: it puts the same value into the name of a connection to the key's primary. A claim ends with that
connection, or when it has been idle for a lease. Each ctl first sets its key or its claim, and then looks for
those of others, so at least one of two sees the other. The key is written as soon as that is possible again.

Redis and Valkey may evict the key from a full cache. The holder makes a claim at its next
renewal; until then, another ctl can take the lock, and the first one stops if it sees that.

Guaranteed: if two ctl processes reach the same primary of that slot, only one works. `check` is called before
every command that changes something. It raises as soon as the lease may have expired by ctl's own clock, or
the key has been seen with another owner. Not guaranteed: a failover of that primary may lose the key before
it is replicated, a claim follows the slot only at its next renewal, and a ctl suspended between `check` and
its command sends that command late. None of these loses data: nodes refuse SETSLOT from the wrong owner, and
keys move by MIGRATE, which is safe to run concurrently.

The lock never touches a user's key: a value under its name that is not in ctl's format is an error.
"""

import getpass
import json
import math
import os
import random
import re
import secrets
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import NamedTuple
from urllib.parse import quote, unquote_to_bytes

import trio

from ctl.core.execute.connect.fleet import PASSING_ERRORS, Credentials, Fleet
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.connect.redirects import REDIRECTS_MAX, RetryPolicy, route, send
from ctl.core.execute.read.gather import refused
from ctl.errors import CtlError, UnreachableError
from ctl.snapshot import Address
from node.resp.client import LinkError, Reply, ReplyError
from node.resp.stream import TimedOut

KEY = b"{shoal-ctl}:lock"
LEASE_S = 6.0
CREATION_LEASE_S = 30.0
LEASE_NODES = 50
"""With more nodes the lease grows in proportion, because ctl renews nothing while it reads their replies."""
RETRY_S = 0.1
MARK = "shoal-ctl-lock"
WRITE_REFUSALS = ("NOREPLICAS", "UNCONFIRMED", "OOM", "MISCONF")
CLAIM_LANE = 1  # a write that times out closes its own connection
_CLAIM = rb" name=%b:(\S+) .*?\bidle=(\d+)"


def is_ctl_key(key: bytes) -> bool:
    """Whether `key` is ctl's own. Such a key is neither copied nor compared."""
    return key == KEY


class LockedError(CtlError):
    """Another ctl is running; `verb` is what it does, if that is known."""

    verb = ""


class LockLostError(CtlError):
    """The lease has expired, or may have: another ctl may be running."""


class UnwritableError(CtlError):
    """The key's primary has refused a write, not answered it in time, or evicted the key."""


@dataclass(frozen=True, slots=True)
class LockOwner:
    """Who holds the lock, as its value says."""

    who: str
    verb: str
    since_s: float
    token: str

    @classmethod
    def me(cls, verb: str) -> LockOwner:
        who = f"{_user()}@{socket.gethostname()} (process {os.getpid()})"
        return cls(who, verb, time.time(), secrets.token_hex(8))

    def value(self) -> bytes:
        fields = {"who": self.who, "verb": self.verb, "since": self.since_s, "token": self.token}
        return json.dumps({"lock": MARK, **fields}).encode()

    @classmethod
    def parse(cls, value: bytes) -> LockOwner:
        """Parses the lock's value. Raises CtlError for a value that ctl did not write."""
        try:
            fields = json.loads(value)
            if fields["lock"] != MARK:
                raise ValueError(fields["lock"])
            return cls(str(fields["who"]), str(fields["verb"]), float(fields["since"]), str(fields["token"]))
        except (ValueError, KeyError, TypeError) as error:
            raise CtlError(
                f"the key {KEY.decode()} is in use and is not ctl's lock",
                "ctl keeps its lock under this name. Rename the key, then try again.",
            ) from error


class Lease(NamedTuple):
    """A key or a claim, and the time until it expires."""

    owner: LockOwner
    left_ms: int


def _user() -> str:
    try:
        return getpass.getuser()
    except KeyError, OSError:
        return str(os.getuid())


class Lock:
    """A lock that this ctl holds. `check` raises LockLostError once it may have been lost."""

    def __init__(self, key: LockKey, owner: LockOwner, lease_s: float) -> None:
        self._key = key
        self._owner = owner
        self._lease_s = lease_s
        self._sure_until = trio.current_time() + lease_s
        self._lost_to = ""
        self._is_claim = False
        self._busy = trio.Lock()

    @property
    def lost(self) -> bool:
        """Whether the key was found missing, or with another owner."""
        return bool(self._lost_to)

    def check(self) -> None:
        """Raises LockLostError unless the lock is ours beyond doubt."""
        if self._lost_to:
            raise LockLostError(f"ctl lost its lock: {self._lost_to}", _LOST_HINT)
        if trio.current_time() >= self._sure_until:
            raise LockLostError(
                "ctl could not renew its lock in time",
                "The node that holds the lock may be down or overloaded: see `ctl cluster status`.",
            )

    async def keep(self) -> None:
        """Renews the lease until the task is cancelled. Retries after a broken link."""
        is_renewed = True
        while True:
            await trio.sleep(self._lease_s / 3 if is_renewed else RETRY_S)
            is_renewed = await self._prolong() or self.lost

    async def regain(self) -> None:
        """Takes the lock again if the lease expired while the holder started processes or restarted the key's
        own node. Raises LockLostError if another ctl has taken the lock.
        """
        with trio.move_on_after(self._lease_s):
            async for _ in Polling(every_s=RETRY_S):
                if await self._take_again():
                    break
        self.check()

    async def retake(self, on_wait: Callable[[str], None]) -> None:
        """Takes the lock again, waiting as long as needed for a failover or for another ctl to finish."""
        async for _ in Polling(every_s=RETRY_S):
            try:
                await self.regain()
                return
            except LockLostError as error:
                on_wait(error.text)

    async def lend(self) -> None:
        """Releases the lock until `retake`, so that other changes can run."""
        await self.release()
        await self._key.fleet.disconnect()

    def look_among(self, seeds: tuple[Address, ...]) -> None:
        """Names the nodes to try when the key's last node does not answer."""
        self._key.seeds = seeds

    async def log_in(self, password: str, former: str | None) -> None:
        """Switches the lock's connections to another password, as `Fleet.log_in` does."""
        await self._key.fleet.log_in(password, former)
        if self._is_claim:  # it ended with its connection
            await self._prolong()

    async def take(self) -> Lease | None:
        """Takes or renews the lock; if another ctl has it, returns that lease.

        Raises ReplyError, LinkError, CtlError.
        """
        asked = trio.current_time()
        if rival := await self.rival():
            return rival
        value, lease_ms = self._owner.value(), round(self._lease_s * 1000)
        try:
            while await self._key.write("SET", value, "NX", "PX", lease_ms) is None:
                if rival := await self.rival():
                    return rival
                if await self._key.write("GETEX", "PX", lease_ms) == value:
                    break
            self._is_claim = False
        except UnwritableError:
            asked = trio.current_time()
            await self._key.claim(self._owner)
            self._is_claim = True
        if rival := await self.rival():
            await self._withdraw()
            return rival
        self._sure_until = asked + self._lease_s
        return None

    async def rival(self) -> Lease | None:
        """The lease of another ctl. The key is read first, which also finds its primary."""
        lease = await self._key.lease()
        if lease is not None and lease.owner != self._owner:
            return lease
        return next((claim for claim in await self._key.claims() if claim.owner != self._owner), None)

    async def _withdraw(self) -> None:
        """Drops our claim, and the key if it is certainly ours. What is left expires within one lease."""
        await self._key.drop_claim()
        for node in dict.fromkeys((self._key.address, *self._key.seeds)):  # the first may have been removed
            self._key.address = node
            with suppress(LinkError, ReplyError):
                with suppress(UnwritableError):
                    if await self._extend_key() == self._owner.value():
                        await self._key.write("DEL")
                return

    async def _extend_key(self) -> Reply:
        """Renews the key's lease if it is ours; returns its value."""
        found = await self._key.call("GET")
        if found == self._owner.value():
            found = await self._key.write("GETEX", "PX", round(self._lease_s * 1000))
        return found

    async def _take_again(self) -> bool:
        """Tries to take the lock again; returns whether its holder is known now."""
        async with self._busy:
            try:
                self._record(await self.take())
            except LinkError, ReplyError, CtlError:
                return False
        return True

    def _record(self, rival: Lease | None) -> None:
        self._lost_to = f"{rival.owner.who} took it" if rival else ""

    async def _prolong(self) -> bool:
        """Renews the lease; returns whether the lock is still ours."""
        async with self._busy:
            if self.lost:
                return False
            try:
                if self._is_claim:
                    self._record(await self.take())
                else:
                    await self._prolong_key()
            except LinkError, ReplyError, CtlError:
                return False
        return not self.lost

    async def _prolong_key(self) -> None:
        asked = trio.current_time()
        try:
            found = await self._extend_key()
            if found is None and trio.current_time() < self._sure_until and await self._key.evicts():
                raise UnwritableError("the key was evicted")
        except UnwritableError:
            asked = trio.current_time()
            await self._key.claim(self._owner)
            self._is_claim = True
            self._record(await self.rival())
        else:
            if not isinstance(found, bytes):
                self._lost_to = "it is gone"
            elif found != self._owner.value():
                self._lost_to = f"{LockOwner.parse(found).who} took it"
        self._sure_until = asked + self._lease_s

    async def release(self) -> None:
        async with self._busy:
            self._lost_to = "it was released"
            with trio.move_on_after(self._lease_s / 3):
                await self._withdraw()


_LOST_HINT = "Stopped before the next step. Wait until no other ctl is running. A flush also ends the lock."


class LockKey:
    """The lock's key, wherever its slot is: calls follow MOVED and ASK. Outside cluster mode, the key is on
    the primary among `seeds`.
    """

    def __init__(self, fleet: Fleet, seeds: tuple[Address, ...], lease_s: float, mark: str = MARK) -> None:
        self._mark = mark
        self.fleet = fleet
        self.seeds = seeds
        self.address = seeds[0]  # where the key was last found
        self._lease_s = lease_s
        self._timeout_s = lease_s / 3
        self._claimed_at: set[Address] = set()

    async def lease(self) -> Lease | None:
        """The key's lease, if it exists. Raises ReplyError, LinkError, and CtlError for a user's key."""
        try:
            found = await self.call("GET")
        except ReplyError as error:
            if error.code != "WRONGTYPE":
                raise
            found = b""
        if not isinstance(found, bytes):
            return None
        owner, left_ms = LockOwner.parse(found), await self.call("PTTL")
        return Lease(owner, left_ms if isinstance(left_ms, int) else 0)

    async def claims(self) -> list[Lease]:
        """The live claims at the key's primary; none if ctl may not list its clients. Raises LinkError."""
        [reply] = await self.fleet.pipeline(self.address, [("CLIENT", "LIST")], timeout_s=self._timeout_s)
        return [
            Lease(LockOwner.parse(unquote_to_bytes(value)), round((self._lease_s - int(idle_s)) * 1000))
            for value, idle_s in re.findall(
                _CLAIM % self._mark.encode(), reply if isinstance(reply, bytes) else b""
            )
            if int(idle_s) <= math.ceil(self._lease_s)
        ]

    async def evicts(self) -> bool:
        """Whether the key's primary has evicted any keys. Raises LinkError."""
        [reply] = await self.fleet.pipeline(self.address, [("INFO", "stats")], timeout_s=self._timeout_s)
        return isinstance(reply, bytes) and re.search(rb"\bevicted_keys:[1-9]", reply) is not None

    async def claim(self, owner: LockOwner) -> None:
        """Makes or renews a claim. Raises LinkError, or ReplyError if ctl may not make or see claims."""
        self._claimed_at.add(self.address)
        commands = [
            ("CLIENT", "SETNAME", f"{self._mark}:{quote(owner.value())}"),
            ("CLIENT", "LIST", "TYPE", "master"),
        ]
        for reply in await self.fleet.pipeline(
            self.address, commands, timeout_s=self._timeout_s, lane=CLAIM_LANE
        ):
            if isinstance(reply, ReplyError):
                raise reply

    async def drop_claim(self) -> None:
        while self._claimed_at:
            await self.fleet.disconnect(self._claimed_at.pop())

    async def write(self, name: str, *args: str | int | bytes) -> Reply:
        """Like `call`, but raises UnwritableError if the primary accepts no writes now."""
        try:
            return await self._follow(name, args)
        except TimedOut as error:
            raise UnwritableError(str(error)) from error
        except ReplyError as error:
            if error.code in WRITE_REFUSALS:
                raise UnwritableError(error.text) from error
            raise

    async def call(self, name: str, *args: str | int | bytes) -> Reply:
        """The reply of `name KEY args…`. Raises ReplyError, LinkError."""
        try:
            return await self._follow(name, args)
        except LinkError:
            self.address = self._next_seed()
            raise

    async def _follow(self, name: str, args: tuple[str | int | bytes, ...]) -> Reply:
        async def exchange(node: Address, _numbers: list[int], asking: bool) -> list[Reply]:
            if not asking:
                self.address = node
            pipeline = partial(self.fleet.pipeline, node, timeout_s=self._timeout_s)
            return await send(pipeline, [(name, KEY, *args)], asking=asking)

        for _ in range(REDIRECTS_MAX):
            reply: Reply = (await route(1, lambda _: self.address, exchange, RetryPolicy()))[0]
            if not isinstance(reply, ReplyError):
                return reply
            if reply.code != "READONLY" or len(self.seeds) <= 1:
                raise reply
            self.address = self._next_seed()  # sentinels have made the node a replica
        raise ReplyError(f"ERR nodes redirect the slot of {KEY.decode()} to each other")

    def _next_seed(self) -> Address:
        number = self.seeds.index(self.address) if self.address in self.seeds else -1
        return self.seeds[(number + 1) % len(self.seeds)]


@asynccontextmanager
async def locked(
    credentials: Credentials,
    seeds: tuple[Address, ...],
    verb: str,
    on_wait: Callable[[str], None] = lambda _: None,
    *,
    node_count: int,
    outage_s: float = 0.0,
) -> AsyncIterator[Lock]:
    """Holds the lock. Raises LockedError if another ctl is running, CtlError if it cannot be taken.

    A cluster that is down gets a lease or `outage_s` to return, whichever is longer.
    A shielded task renews the lock until the block ends, so work that finishes under a shield after a
    cancellation still holds the lock.
    """
    lease_s = _lease_s(seeds, node_count)
    async with Fleet(credentials) as fleet, trio.open_nursery() as nursery:
        key = LockKey(fleet, seeds, lease_s)
        lock = await _acquire(key, LockOwner.me(verb), on_wait, lease_s, outage_s, Lock.take)
        keeping = trio.CancelScope(shield=True)

        async def keep() -> None:
            with keeping:
                await lock.keep()

        nursery.start_soon(keep)
        try:
            yield lock
        finally:
            keeping.cancel()
            with trio.CancelScope(shield=True):
                await lock.release()


@asynccontextmanager
async def claimed(
    credentials: Credentials, nodes: Iterable[Address], verb: str, mark: str = MARK
) -> AsyncIterator[None]:
    """Holds a claim on each of `nodes`, for a cluster that is down or not formed yet. Claims with another
    `mark` exclude only each other, and not the lock.

    Raises LockedError if another ctl has a claim on one of them; LinkError, ReplyError.
    """
    owner = LockOwner.me(verb)
    async with Fleet(credentials) as fleet, trio.open_nursery() as nursery:

        async def keep(key: LockKey) -> None:
            while True:
                await trio.sleep(LEASE_S / 3)
                await key.claim(owner)

        for node in sorted(nodes):
            key = LockKey(fleet, (node,), CREATION_LEASE_S, mark)
            await key.claim(owner)
            for holder, _ in await key.claims():
                if holder != owner:
                    raise _held_by(holder)
            nursery.start_soon(keep, key)
        yield
        nursery.cancel_scope.cancel()


async def require_unlocked(fleet: Fleet, seeds: tuple[Address, ...], node_count: int = 1) -> None:
    """Raises what `locked` would raise, but writes nothing: for a dry run."""
    lease_s = _lease_s(seeds, node_count)
    await _acquire(LockKey(fleet, seeds, lease_s), LockOwner.me(""), lambda _: None, lease_s, 0, Lock.rival)


def _lease_s(seeds: tuple[Address, ...], node_count: int) -> float:
    """The length of a lease in a cluster of this size. Raises UnreachableError if no node could hold it."""
    if not seeds:
        raise UnreachableError("no primary answers", "Start one or promote a replica, and try again.")
    return LEASE_S * max(1, node_count / LEASE_NODES)


def _held_by(holder: LockOwner) -> LockedError:
    error = LockedError(
        f"another ctl is running here: {holder.verb}, by {holder.who}",
        "Wait for it or stop it. Its lock then expires.",
    )
    error.verb = holder.verb
    return error


async def _acquire(
    key: LockKey,
    owner: LockOwner,
    on_wait: Callable[[str], None],
    lease_s: float,
    outage_s: float,
    attempt: Callable[[Lock], Awaitable[Lease | None]],
) -> Lock:
    outage_end = trio.current_time() + outage_s
    deadline = trio.current_time() + lease_s + 2 * RETRY_S
    left_ms = -1
    while True:
        lock = Lock(key, owner, lease_s)
        is_last = trio.current_time() > deadline  # before asking: a late reply may show an expired lease
        try:
            rival = await attempt(lock)
        except LinkError as error:
            if isinstance(error, TimedOut) and not is_last:
                on_wait(str(error))
                continue
            raise CtlError(f"ctl cannot take its lock: {error}") from error
        except ReplyError as error:
            if error.code not in PASSING_ERRORS or (is_last and trio.current_time() > outage_end):
                raise refused(key.address, "to store ctl's lock", error) from error
            on_wait(f"the cluster refuses writes: {error.text}")
            await trio.sleep(RETRY_S)
            continue
        if rival is None:
            return lock
        holder, ms = rival
        prolonged = 0 <= left_ms < ms
        if prolonged or is_last:
            raise _held_by(holder)
        on_wait(f"the lock of {holder.who} is not being renewed and expires in {ms / 1000:.0f} s")
        left_ms = ms
        await trio.sleep(RETRY_S * random.uniform(0.5, 1))  # two claims at once have both been withdrawn
