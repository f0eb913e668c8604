"""Runs a failover and measures what clients see: how long writes to the shard were not acknowledged.

During the promotion, a probe keeps writing a key of the shard and follows MOVED like any client. The longest
gap between two acknowledged writes is how long a client would have waited. Without a failover, the gap is
one round trip plus the probe's pause.
"""

import math
import secrets
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

import trio

from ctl.core.execute.connect.fleet import DEFAULT_TIMEOUT_S, Fleet, primary_exception
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.connect.redirects import parse_redirect
from ctl.core.execute.read.gather import gather_only, pause_after, refused
from ctl.core.execute.read.settings import node_timeout
from ctl.errors import CtlError, UnreachableError
from ctl.roles.execute.voters import force_voters
from ctl.roles.plan.failover import (
    Failover,
    lacks_replicas,
    probe_key,
    require_other_shards,
    undone,
    uninformed,
    unlinked,
    unmet_condition,
    votes_kept_ms,
)
from ctl.snapshot import Address, Member
from node.resp.client import Client, LinkError, ReplyError
from node.resp.stream import TimedOut

PROBE_EVERY_S = 0.002
PROBE_TTL_S = 60
PROBE_START_S = 1.0
INTRODUCE_S = 3.0
OTHER_SHARDS_S = 8.0
"""After a forced failover, how long other shards that are down get to elect a primary."""
# A node replies OK to CLUSTER FAILOVER, and silently gives up after five seconds.
ASK_AGAIN_S = 6.0
LOOK_EVERY_S = 0.02  # the resolution of the reported times
# A replica replies this if its primary has failed, but also if it briefly has no bus link to it.
NO_LINK = "Master is down or failed"
IS_PRIMARY = "You should send CLUSTER FAILOVER to a"
NO_WRITE = "no write has gone through yet"
UNDONE = "the other nodes have undone the takeover by"
MORE_REPLICAS = "Writes need more replicas. `ctl cluster add-node --replica` adds one."
WHY_UNDONE = "redis-server counted the votes of its last election"


@dataclass(frozen=True, slots=True)
class FailoverReport:
    """The measurements of a failover.

    Times in milliseconds from the command. `writes_refused_ms` is None if the shard serves no slots.
    `write_errors` are the errors that a writer got; without any, its writes only waited.
    """

    promoted_ms: int
    settled_ms: int
    writes_refused_ms: int | None
    write_errors: tuple[str, ...] = ()


@dataclass(slots=True)
class Interruption:
    """What writers saw during a series of steps. `longest_ms` is None if no step affected them."""

    longest_ms: int | None = None
    errors: set[str] = field(default_factory=set)

    def add(self, gap_ms: int, errors: Iterable[str]) -> None:
        self.longest_ms = max(self.longest_ms or 0, gap_ms)
        self.errors.update(errors)


class WriteProbe:
    """Writes a key of the shard until stopped; `longest_gap_s` is the longest time without a success.

    `members` are the nodes that may serve the key, the primary first. `errors` has the codes of the errors
    other than redirections.
    """

    def __init__(self, fleet: Fleet, members: Iterable[Member]) -> None:
        members = list(members)
        slots = members[0].line.slots
        self._fleet = fleet
        self._key = probe_key(slots, f"shoal-probe-{secrets.token_hex(6)}") if slots else None
        self._addresses = [member.address for member in members if member.address]
        self._client: Client | None = None
        self.since = trio.current_time()
        self.successes = 0
        self.errors: set[str] = set()
        self.longest_gap_s = 0.0

    async def run(self) -> None:
        """Runs until cancelled, then deletes the key. Node errors are expected: they are what it measures."""
        if self._key is None:
            return
        try:
            while True:
                if await self._write(self._key):
                    now = trio.current_time()
                    self.longest_gap_s = max(self.longest_gap_s, now - self.since)
                    self.since, self.successes = now, self.successes + 1
                await trio.sleep(PROBE_EVERY_S)
        finally:
            with trio.CancelScope(shield=True), trio.move_on_after(DEFAULT_TIMEOUT_S):
                await self._clean_up(self._key)

    def begin(self) -> float:
        """Marks the start of the failover and returns its time. Earlier gaps (connecting) do not count."""
        now = trio.current_time()
        self.longest_gap_s = 0.0
        if not self.successes:
            self.since = now
        return now

    async def wrote_since(self, time: float) -> None:
        """Returns when a write has succeeded after `time`."""
        await Polling(every_s=PROBE_EVERY_S).until(lambda: self.successes and self.since > time)

    async def _write(self, key: bytes) -> bool:
        try:
            if self._client is None:
                self._client = await self._fleet.connect(self._addresses[0])
            await self._client.call("SET", key, self.successes, "EX", PROBE_TTL_S, timeout_s=1.0)
            return True
        except ReplyError as error:
            if (redirect := parse_redirect(self._addresses[0], error)) is None:
                self.errors.add(error.code)
            await self._leave()
            if redirect and not redirect.is_ask:
                moved_to = redirect.target
                self._addresses = [moved_to, *(address for address in self._addresses if address != moved_to)]
            elif error.code == "READONLY":  # from a replica outside cluster mode
                self._addresses = [*self._addresses[1:], self._addresses[0]]
        except LinkError as error:
            if not isinstance(error, TimedOut):
                self.errors.add("no connection")
            await self._leave()
            self._addresses = [*self._addresses[1:], self._addresses[0]]
        return False

    async def _leave(self) -> None:
        if self._client is not None:
            await self._client.aclose()
            self._client = None

    async def _clean_up(self, key: bytes) -> None:
        try:
            await self._leave()
            self._client = await self._fleet.connect(self._addresses[0])
            await self._client.call("DEL", key)
        except LinkError, ReplyError:
            return  # the key expires anyway
        finally:
            await self._leave()


async def run_failover(
    failover: Failover,
    fleet: Fleet,
    observers: list[Address],
    on_progress: Callable[[str], None],
    *,
    timeout_s: float,
) -> FailoverReport:
    """Promotes the replica, and returns once all reachable `observers` agree and writes succeed.

    If the other nodes undo the promotion, it is repeated, and the wait for that is added to `timeout_s`.
    Raises CtlError if the node refuses or on a timeout.
    """
    probe = WriteProbe(fleet, (failover.primary, failover.replica))
    last_step = "not all nodes have answered"

    def progress(step: str) -> None:
        nonlocal last_step
        last_step = step
        on_progress(step)

    try:
        with trio.fail_after(timeout_s) as limit:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(probe.run)
                report = await _promote(failover, fleet, probe, observers, progress, limit)
                nursery.cancel_scope.cancel()
    except trio.TooSlowError:
        text = f"not done after {timeout_s:g} s: {last_step}"
        if last_step == NO_WRITE:
            require_other_shards(failover, await gather_only(fleet, observers, "replication"))
            text = f"{failover.replica.name} is a primary now, but after {timeout_s:g} s {NO_WRITE}"
            text += f" ({', '.join(sorted(probe.errors))})" if probe.errors else ""
        raise CtlError(
            text,
            MORE_REPLICAS
            if "NOREPLICAS" in probe.errors
            else "The replica's log may say more: `ctl cluster logs`.",
        ) from None
    except BaseExceptionGroup as group:
        raise primary_exception(group) from None
    return report


async def _promote(
    failover: Failover,
    fleet: Fleet,
    probe: WriteProbe,
    observers: list[Address],
    progress: Callable[[str], None],
    limit: trio.CancelScope,
) -> FailoverReport:
    replica = failover.replica.address
    assert replica is not None, "a replica that answers has an address"
    if failover.mode != "takeover":
        await _introduce(failover, fleet, replica, observers, progress)
    will_serve = bool(failover.primary.line.slots) and not failover.stays_down
    if will_serve and failover.primary.healthy:
        progress("the probe has written nothing yet")
        # The time to connect must not count as refused writes.
        with trio.move_on_after(PROBE_START_S):
            await probe.wrote_since(0)
    started = probe.begin()
    progress(f"{replica} is not a primary yet")
    while (promoted := await _take_over(failover, fleet, replica, observers, progress)) is None:
        kept_s = votes_kept_ms(failover.replica, await node_timeout(fleet, [replica])) / 1000
        progress(f"{UNDONE} {replica}" + (f": {WHY_UNDONE}, retrying in {kept_s:g} s" if kept_s else ""))
        limit.deadline += kept_s
        await trio.sleep(max(kept_s, LOOK_EVERY_S))
    if failover.voters is not None:
        await force_voters(fleet, observers, failover.voters, progress, timeout_s=math.inf)
    converged_at = trio.current_time()
    if will_serve:
        if failover.mode != "graceful" and lacks_replicas(
            failover, await gather_only(fleet, observers, "replication")
        ):
            raise CtlError(f"{replica} is a primary now, but refuses writes", MORE_REPLICAS)
        progress(NO_WRITE)
        while True:
            with trio.move_on_after(math.inf if failover.mode == "graceful" else OTHER_SHARDS_S):
                await probe.wrote_since(promoted)
                break
            require_other_shards(failover, await gather_only(fleet, observers, "replication"))
    return FailoverReport(
        promoted_ms=round((promoted - started) * 1000),
        settled_ms=round((converged_at - started) * 1000),
        writes_refused_ms=round(probe.longest_gap_s * 1000) if will_serve else None,
        write_errors=tuple(sorted(probe.errors)),
    )


async def _take_over(
    failover: Failover,
    fleet: Fleet,
    replica: Address,
    observers: list[Address],
    progress: Callable[[str], None],
) -> float | None:
    """Promotes the replica and waits until all agree. Returns the promotion's time; None if it was undone."""
    was_linked = failover.replica.link_state == "up"
    while True:
        await _command(failover, fleet, replica)
        with trio.move_on_after(ASK_AGAIN_S):
            if not await _becomes_primary(fleet, replica, was_linked=was_linked):
                return None
            break
    promoted = trio.current_time()
    while unmet := unmet_condition(failover, snapshot := await gather_only(fleet, observers, "replication")):
        if undone(failover, snapshot):
            return None
        progress(unmet)
        await pause_after(snapshot.views, LOOK_EVERY_S)
    return promoted


async def _introduce(
    failover: Failover,
    fleet: Fleet,
    replica: Address,
    observers: list[Address],
    progress: Callable[[str], None],
) -> None:
    """Waits up to `INTRODUCE_S` until all nodes know whose replica this node is.

    Soon after another failover they may not. Voters then refuse it as "a master node", the primary ignores
    its request, and the replica can only retry after twice the node timeout. A MEET updates them at once. A
    node that lags does not block the failover: a majority may be reached without it.
    """
    notified: set[Address] = set()
    with trio.move_on_after(INTRODUCE_S):
        while True:
            snapshot = await gather_only(fleet, observers, "replication")
            behind = uninformed(failover, snapshot)
            missing = (
                f"{behind[0]} does not know the primary of {replica} yet"
                if behind
                else unlinked(failover, snapshot)
            )
            if missing is None:
                return
            progress(missing)
            for observer in set(behind) - notified:
                notified.add(observer)
                await _send(fleet, replica, "CLUSTER", "MEET", observer.host, str(observer.port))
            await pause_after(snapshot.views, LOOK_EVERY_S)


async def _command(failover: Failover, fleet: Fleet, replica: Address) -> None:
    """Sends CLUSTER FAILOVER. Retries while the replica refuses because its bus link is reconnecting. A
    refusal does not count if the replica has become a primary meanwhile.
    """
    polling = Polling(INTRODUCE_S)
    while True:
        try:
            await _send(fleet, replica, *failover.command)
            return
        except CtlError as error:
            if IS_PRIMARY in error.text:
                return
            if NO_LINK not in error.text or not await polling.pause():
                raise


async def _send(fleet: Fleet, node: Address, *args: str) -> None:
    """Sends a command, and retries while the node is loading."""
    async for _ in Polling():
        try:
            await fleet.call(node, *args)
            return
        except ReplyError as error:
            if error.code != "LOADING":
                raise refused(node, " ".join(args), error) from error
        except LinkError as error:
            raise UnreachableError(str(error)) from error


async def _becomes_primary(fleet: Fleet, address: Address, *, was_linked: bool) -> bool:
    """Waits until the node is a primary. False if it is a replica that has lost its link since the command:
    it took over, and the other nodes made it a replica again within milliseconds.
    """
    async for _ in Polling(every_s=LOOK_EVERY_S):
        try:
            reply = await fleet.call(address, "ROLE")
        except LinkError as error:
            raise UnreachableError(str(error)) from error
        if isinstance(reply, list) and reply[0] == b"master":
            return True
        if was_linked and isinstance(reply, list) and reply[3] != b"connected":
            break
    return False
