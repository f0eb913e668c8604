"""Allows one ctl at a time, by a lock in the cluster with an owner and a lease.

The lock is the string key `{shoal-ctl}:lock`, taken with SET NX PX. Its value says who holds it, since when
and for which verb, and ends in a unique token. While the holder works, it checks the value and renews the
lease three times per lease period. A killed ctl renews nothing, so the key expires one lease later and nobody
has to steal it. A ctl that finds the lock taken watches it for one lease period. If it is not renewed, its
holder is gone, and the waiting ctl gets the lock.

The commands are GET, SET, GETEX, PTTL and DEL on one key, supported by Redis since 6.2, Valkey and Shoal. The
key is in an ordinary slot and found by MOVED and ASK like any key, so its slot may be one that is moving.

Guaranteed: if two ctl processes reach the same primary of that slot, only one works. `check` is called before
every command that changes something. It raises as soon as the lease may have expired by ctl's own clock, or
the key has been seen with another owner. Not guaranteed: a fail-over of that primary may lose the key before
it is replicated, and a ctl suspended between `check` and its command sends that command late. Neither loses
data: nodes refuse SETSLOT from the wrong owner, and keys move by MIGRATE, which is safe to run concurrently.

The lock never touches a user's key: a value under its name that is not in ctl's format is an error.
"""

from __future__ import annotations

import getpass
import json
import os
import secrets
import socket
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass

import trio

from ctl.errors import CtlError
from ctl.execute.fleet import PASSING_ERRORS, Credentials, Fleet
from ctl.execute.gather import refused
from ctl.snapshot import Address
from node.resp.client import LinkError, Reply, ReplyError

KEY = b"{shoal-ctl}:lock"
LEASE_S = 6.0
LEASE_NODES = 50
"""With more nodes the lease grows in proportion, because ctl renews nothing while it reads their replies."""
LOOK_EVERY_S = 0.1
REDIRECTIONS_MAX = 8
MARK = "shoal-ctl-lock"


class LockedError(CtlError):
    """Another ctl is running."""


class LockLostError(CtlError):
    """The lease has expired, or may have: another ctl may be running."""


@dataclass(frozen=True, slots=True)
class Owner:
    """Who holds the lock, as its value says."""

    who: str
    verb: str
    since_s: float
    token: str

    @classmethod
    def me(cls, verb: str) -> Owner:
        who = f"{_user()}@{socket.gethostname()} (process {os.getpid()})"
        return cls(who, verb, time.time(), secrets.token_hex(8))

    def value(self) -> bytes:
        fields = {"who": self.who, "verb": self.verb, "since": self.since_s, "token": self.token}
        return json.dumps({"lock": MARK, **fields}).encode()

    @classmethod
    def parse(cls, value: bytes) -> Owner:
        """Raises CtlError for a value that ctl did not write."""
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


def _user() -> str:
    try:
        return getpass.getuser()
    except (KeyError, OSError):
        return str(os.getuid())


class Lock:
    """A lock that this ctl holds. `check` raises LockLostError once it may have been lost."""

    def __init__(self, key: LockKey, owner: Owner, lease_s: float) -> None:
        self._key = key
        self._owner = owner
        self._lease_s = lease_s
        self._sure_until = trio.current_time() + lease_s
        self._lost_to = ""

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
            await trio.sleep(self._lease_s / 3 if is_renewed else LOOK_EVERY_S)
            is_renewed = self.lost or await self._prolong()

    async def regain(self) -> None:
        """Takes the lock again if the lease expired while the holder started processes or restarted the key's
        own node. Raises LockLostError if another ctl has taken the lock.
        """
        with trio.move_on_after(self._lease_s):
            while not await self._take_again():
                await trio.sleep(LOOK_EVERY_S)
        self.check()

    async def retake(self, on_wait: Callable[[str], None]) -> None:
        """Takes the lock again, waiting as long as needed for a fail-over or for another ctl to finish."""
        while True:
            try:
                return await self.regain()
            except LockLostError as error:
                on_wait(error.text)
                await trio.sleep(LOOK_EVERY_S)

    async def lend(self) -> None:
        """Releases the lock until `retake`, so that other changes can run."""
        await self.release()
        await self._key.fleet.disconnect()
        self._lost_to = "it was released"

    async def log_in(self, password: str, former: str | None) -> None:
        """As `Fleet.log_in`."""
        await self._key.fleet.log_in(password, former)

    async def _take_again(self) -> bool:
        asked = trio.current_time()
        try:
            ours = await self._key.call("SET", self._owner.value(), "NX", "PX", round(self._lease_s * 1000))
        except (LinkError, ReplyError, CtlError):
            return False
        self._lost_to = ""
        if ours is None:  # the key exists, and may be ours
            return await self._prolong() or self.lost
        self._sure_until = asked + self._lease_s
        return True

    async def _prolong(self) -> bool:
        """Renews the lease; returns whether the lock is still ours."""
        asked = trio.current_time()
        try:
            found = await self._key.call("GET")
            if found == self._owner.value():
                found = await self._key.call("GETEX", "PX", round(self._lease_s * 1000))
            if found != self._owner.value():
                self._lost_to = (
                    f"{Owner.parse(found).who} took it" if isinstance(found, bytes) else "it is gone"
                )
                return False
        except (LinkError, ReplyError, CtlError):
            return False
        self._sure_until = asked + self._lease_s
        return True

    async def release(self) -> None:
        """Deletes the key if it is certainly ours; otherwise it expires within one lease."""
        with trio.move_on_after(self._lease_s / 3):
            if await self._prolong():
                await self._key.call("DEL")


_LOST_HINT = "Stopped before the next step. Wait until no other ctl is running."


class LockKey:
    """The lock's key, wherever its slot is: calls follow MOVED and ASK. Outside cluster mode, the key is on
    the primary among `seeds`.
    """

    def __init__(self, fleet: Fleet, seeds: tuple[Address, ...], lease_s: float) -> None:
        self.fleet = fleet
        self._seeds = seeds
        self._at = seeds[0]
        self._timeout_s = lease_s / 3

    async def call(self, name: str, *args: str | int | bytes) -> Reply:
        """The reply of `name KEY args…`. Raises ReplyError, LinkError."""
        where, asking = self._at, False
        for _ in range(REDIRECTIONS_MAX):
            commands: list[tuple[str | int | bytes, ...]] = [("ASKING",)] if asking else []
            try:
                replies = await self.fleet.pipeline(
                    where, [*commands, (name, KEY, *args)], timeout_s=self._timeout_s
                )
            except LinkError:
                self._at = self._next_seed()
                raise
            reply = replies[-1]
            if not isinstance(reply, ReplyError):
                return reply
            if reply.code == "READONLY" and len(self._seeds) > 1:  # sentinels have made it a replica
                self._at = where = self._next_seed()
                continue
            if reply.code not in ("MOVED", "ASK"):
                raise reply
            where, asking = where.redirected(reply.text), reply.code == "ASK"
            if not asking:
                self._at = where
        raise ReplyError(f"ERR nodes redirect the slot of {KEY.decode()} to each other")

    @property
    def address(self) -> Address:
        """The node where the key was last found."""
        return self._at

    def _next_seed(self) -> Address:
        number = self._seeds.index(self._at) if self._at in self._seeds else -1
        return self._seeds[(number + 1) % len(self._seeds)]


@asynccontextmanager
async def locked(
    credentials: Credentials,
    seeds: tuple[Address, ...],
    verb: str,
    on_wait: Callable[[str], None] = lambda _: None,
    *,
    node_count: int,
) -> AsyncIterator[Lock]:
    """Holds the lock. Raises LockedError if another ctl is running, CtlError if it cannot be taken.

    A shielded task renews the lock until the block ends, so work that finishes under a shield after a
    cancellation still holds the lock.
    """
    lease_s = LEASE_S * max(1, node_count / LEASE_NODES)
    async with Fleet(credentials) as fleet, trio.open_nursery() as nursery:
        lock = await _acquire(LockKey(fleet, seeds, lease_s), Owner.me(verb), on_wait, lease_s)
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


async def _acquire(key: LockKey, owner: Owner, on_wait: Callable[[str], None], lease_s: float) -> Lock:
    deadline = trio.current_time() + lease_s + 2 * LOOK_EVERY_S
    left_ms = -1
    while True:
        lock = Lock(key, owner, lease_s)
        try:
            holder, ms = await _try(key, owner, lease_s)
        except ReplyError as error:
            if error.code not in PASSING_ERRORS or trio.current_time() > deadline:
                raise refused(key.address, "to store ctl's lock", error) from error
            on_wait(f"the cluster refuses writes: {error.text}")
            await trio.sleep(LOOK_EVERY_S)
            continue
        if holder is None:
            return lock
        prolonged = 0 <= left_ms < ms
        if prolonged or trio.current_time() > deadline:
            raise LockedError(
                f"another ctl is running here: {holder.verb}, by {holder.who}",
                "Wait for it or stop it. Its lock then expires.",
            )
        on_wait(f"the lock of {holder.who} is not being renewed and expires in {ms / 1000:.0f} s")
        left_ms = ms
        await trio.sleep(LOOK_EVERY_S)


async def _try(key: LockKey, owner: Owner, lease_s: float) -> tuple[Owner | None, int]:
    """(None, 0) if `owner` now has the lock; otherwise the holder and the milliseconds left of its lease.

    Raises ReplyError when the cluster refuses.
    """
    try:
        if await key.call("SET", owner.value(), "NX", "PX", round(lease_s * 1000)) is not None:
            return None, 0
        found = await key.call("GET")
        left_ms = await key.call("PTTL")
    except ReplyError as error:
        if error.code == "WRONGTYPE":
            Owner.parse(b"")
        raise
    except LinkError as error:
        raise CtlError(f"ctl cannot take its lock: {error}") from error
    if not isinstance(found, bytes):
        return await _try(key, owner, lease_s)  # the lock has just gone
    holder = Owner.parse(found)
    if holder.token == owner.token:
        return None, 0
    return holder, left_ms if isinstance(left_ms, int) else 0
