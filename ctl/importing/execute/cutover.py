"""Stops writes on a source, so that it acknowledges no write that would not be copied.

    CLIENT PAUSE … WRITE                          writes wait; no client sees an error yet
    INFO replication                              the offset that the cluster must reach to have all writes
    CONFIG SET min-replicas-to-write 2000000000   writes are refused: NOREPLICAS
    INFO replication                              confirms that no write came in between
    CLIENT UNPAUSE                                the waiting writes are refused too

A failure before the last step undoes everything, and the source continues as before. After it, the source
refuses writes until `reopen` or a restart.

The new value is `REFUSING` plus the previous one. So any ctl on any machine can see that a cut-over closed
the source, and which value to restore. The source's replicas refuse writes too, since one may take over.
"""

import re
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial

import trio

from ctl.backup.execute.restore.preconditions import require_commands
from ctl.core.execute.connect.call import call_each
from ctl.core.execute.connect.fleet import Credentials, Fleet, concurrently
from ctl.core.execute.read.aof import NoAofError
from ctl.core.execute.read.gather import gather, hint_for, past_proxy, refused
from ctl.core.execute.read.users import rewrite_config
from ctl.core.plan.loss_signs import calls_in
from ctl.errors import CtlError, UnreachableError
from ctl.pin import Answer, Pin, server_ids
from ctl.snapshot import Address, Expected, parse_info, pinned, server_name
from ctl.sources.execute.hints import require_data_server
from ctl.sources.plan.origin import is_keydb
from node.resp.client import LinkError, ReplyError

REFUSING = 2_000_000_000
"""More replicas than any server has, and below the directives' maximum (2^31 - 1)."""
COUNT, LAG = DIRECTIVES = ("min-replicas-to-write", "min-replicas-max-lag")
RESTORE_S = 10.0
_HAS_JUST_ANSWERED = re.compile(r",lag=[0-4]\b").search
_REOPENING = (f"CONFIG GET {COUNT}", f"CONFIG SET {COUNT} 0", "CLIENT UNPAUSE")
_WITHOUT_CUTOVER = "Or follow with --live, stop your clients, and then press Ctrl-C."


async def refusing(fleet: Fleet, node: Address) -> bool:
    """Whether a cut-over has made this node refuse writes. Raises ReplyError, LinkError."""
    return (await _settings(fleet, node))[COUNT] >= REFUSING


async def _settings(fleet: Fleet, node: Address) -> dict[str, int]:
    """Reads the directives that a cut-over changes. Raises ReplyError, LinkError."""
    settings = {}
    for name in DIRECTIVES:
        reply = await fleet.call(node, "CONFIG", "GET", name)
        if not isinstance(reply, list) or len(reply) != 2 or not isinstance(reply[1], bytes):
            raise ReplyError(f"ERR it has no directive {name}")
        settings[name] = int(reply[1])
    return settings


class SourceWrites:
    """Controls whether a source accepts writes from clients: `pause`, `refuse`, `reopen`."""

    def __init__(self, fleet: Fleet, primaries: Sequence[Address], replicas: Sequence[Address]) -> None:
        self._fleet = fleet
        self._primaries = primaries
        self._replicas = replicas
        self._touched = False
        self._changed: set[Address] = set()  # whose settings `refuse` may have changed
        self.is_closed_by_other = False
        self.unsure: list[Address] = []
        """Nodes that may still refuse writes: `reopen` did not reach them."""
        self.open_replicas: list[Address] = []
        """Replicas that would take writes if they took over: `refuse` did not reach them."""

    async def prepare(self) -> None:
        """Raises CtlError if a node would not let ctl turn its writes off."""

        async def one(node: Address) -> None:
            settings = await _settings(self._fleet, node)
            await self._fleet.call(node, "CONFIG", "SET", COUNT, settings[COUNT])
            [pause] = await self._fleet.pipeline(node, [("CLIENT", "PAUSE", -1, "WRITE")])  # pauses nothing
            if isinstance(pause, ReplyError) and "timeout" not in pause.text:
                raise pause

        hint = f"It takes Redis 6.2 or newer, CONFIG GET, CONFIG SET and CLIENT PAUSE. {_WITHOUT_CUTOVER}"
        await self._each(self._primaries, one, "to stop its writes for the cut-over", hint)

    async def pause(self, pause_s: float) -> None:
        """Pauses the source's writes. Raises CtlError."""
        self._touched = True

        async def one(node: Address) -> None:
            await self._fleet.call(node, "CLIENT", "PAUSE", round(pause_s * 1000), "WRITE")

        await self._each(self._primaries, one, "to pause its writes")

    async def offsets(self) -> dict[Address, int]:
        """The replication offset of each primary. Raises CtlError."""
        offsets = {}

        async def one(node: Address) -> None:
            info = await _info(self._fleet, node, "replication")
            if info["role"] != "master":
                raise CtlError(f"{node} has become a replica")
            offsets[node] = int(info["master_repl_offset"])

        await self._each(self._primaries, one, "INFO replication")
        return offsets

    async def refuse(self) -> None:
        """Makes the source refuse writes. Raises CtlError."""
        self._touched = True
        promoted: list[Address] = []

        async def replica(node: Address) -> None:
            try:
                if await _is_primary(self._fleet, node):
                    promoted.append(node)
                else:
                    await self._refuse_writes(node)
            except ReplyError, LinkError:
                self.open_replicas.append(node)

        async def replicas() -> None:
            await concurrently(partial(replica, node) for node in self._replicas)

        async def primaries() -> None:
            await self._each(self._primaries, self._refuse_writes, "to stop its writes for the cut-over")

        await concurrently((primaries, replicas))
        if promoted:
            raise _promoted(promoted[0])

    async def _refuse_writes(self, node: Address) -> None:
        settings = await _settings(self._fleet, node)
        if settings[COUNT] < REFUSING:
            self._changed.add(node)
        if settings[LAG] == 0:  # the other directive has no effect then
            await self._fleet.call(node, "CONFIG", "SET", LAG, REFUSING)
        if settings[COUNT] < REFUSING:
            await self._fleet.call(node, "CONFIG", "SET", COUNT, REFUSING + settings[COUNT])

    async def unpause(self) -> None:
        """Ends the pause. On an unreachable node it expires by itself."""
        await call_each(self._fleet, self._primaries, ("CLIENT", "UNPAUSE"))

    async def reopen(self, *, only_own: bool = False) -> set[Address]:
        """Ends the pause, restores the settings, and returns the nodes that were refusing writes. Those on
        which it fails are listed in `unsure`. With `only_own`, the refusal of another cut-over stays.
        """
        nodes = (*self._primaries, *self._replicas)
        self.unsure, reopened = list(nodes), set[Address]()

        async def one(node: Address) -> None:
            try:
                for name, value in (await _settings(self._fleet, node)).items():
                    if value >= REFUSING and only_own and node not in self._changed:
                        self.is_closed_by_other |= node in self._primaries
                    elif value >= REFUSING:
                        await self._fleet.call(node, "CONFIG", "SET", name, value - REFUSING)
                        reopened.add(node)
                if node in self._primaries:
                    await self._fleet.call(node, "CLIENT", "UNPAUSE")
            except ReplyError, LinkError:
                return
            self.unsure.remove(node)

        await concurrently(partial(one, node) for node in nodes)
        return reopened

    async def take_back(self) -> None:
        """Calls `reopen` if anything was changed, shielded from cancellation."""
        if self._touched:
            with trio.move_on_after(RESTORE_S, shield=True):
                await self.reopen(only_own=True)
            if not self._changed:
                self.unsure = []  # a pause ends by itself
            self._touched = bool(self.unsure)

    async def _each(
        self,
        nodes: Sequence[Address],
        one: Callable[[Address], Awaitable[None]],
        what: str,
        hint: str = "",
    ) -> None:
        async def named(node: Address) -> None:
            try:
                await one(node)
            except LinkError as error:
                raise CtlError(f"lost the connection to {node}: {error.reason}") from error
            except ReplyError as error:
                refusal = refused(node, what, error)
                raise CtlError(refusal.text, hint or refusal.hint) from error

        await concurrently(partial(named, node) for node in nodes)


async def _info(fleet: Fleet, node: Address, *sections: str) -> Mapping[str, str]:
    reply = await fleet.call(node, "INFO", *sections)
    assert isinstance(reply, bytes), reply
    return parse_info(reply.decode(errors="replace"))


async def script_calls(fleet: Fleet, nodes: Sequence[Address]) -> dict[Address, int]:
    """For each node whose scripts ignore `COUNT`, how many it has run. Raises ReplyError, LinkError."""
    calls = {}

    async def one(node: Address) -> None:
        info = await _info(fleet, node)
        if is_keydb(info) or re.fullmatch(r"6\.2\.[0-6]", info.get("redis_version", "")):
            calls[node] = calls_in(await _info(fleet, node, "commandstats"), ("eval", "evalsha"))

    await concurrently(partial(one, node) for node in nodes)
    return calls


def script_warnings(nodes: Iterable[Address]) -> list[str]:
    return [
        f"{node} lets scripts write even after a cut-over. No client may run one that writes there."
        for node in sorted(nodes)
    ]


def require_no_scripts(before: Mapping[Address, int], now: Mapping[Address, int]) -> None:
    """Raises CtlError if scripts have run between two results of `script_calls`."""
    if busy := [node for node, calls in now.items() if calls != before.get(node, 0)]:
        raise CtlError(
            f"{min(busy)} cannot refuse the writes of scripts, and clients still run some that may write",
            f"Redis can since 6.2.7. Stop those clients first. {_WITHOUT_CUTOVER}",
        )


async def _is_primary(fleet: Fleet, node: Address) -> bool:
    return (await _info(fleet, node, "replication"))["role"] == "master"


async def require_replica(fleet: Fleet, primary: Address, node: Address) -> None:
    """Raises CtlError unless `node` is still a replica. If it cannot be asked, its primary must have heard
    from it just now. Also raises the primary's ReplyError and LinkError.
    """
    try:
        if await _is_primary(fleet, node):
            raise _promoted(node)
    except ReplyError, LinkError:
        await require_attached(fleet, primary, [node])


async def require_attached(fleet: Fleet, primary: Address, replicas: Sequence[Address]) -> None:
    info = await _info(fleet, primary, "replication")
    attached = replicas_of({name: text for name, text in info.items() if _HAS_JUST_ANSWERED(text)})
    if lost := [node for node in replicas if node not in attached]:
        raise CtlError(
            f"the source's replica {lost[0]} has left and cannot be asked, so it may have become a primary",
            "Import from the node that the clients use.",
        )


def _promoted(node: Address) -> CtlError:
    return CtlError(
        f"the source's replica {node} has become a primary, and its writes were not copied",
        "Import from the node that the clients use.",
    )


async def _nodes_of(fleet: Fleet, node: Address, pin: Pin) -> tuple[tuple[Address, ...], tuple[Address, ...]]:
    """All nodes of a cluster, or else the primary and its replicas: `node` may have become one of those."""
    info = await _info(fleet, node)
    require_data_server(node, info)
    if info.get("cluster_enabled") == "1":
        snapshot = await gather(fleet, pinned([node], pin))
        return tuple(member.address for member in snapshot.members if member.address is not None), ()
    pin.require(str(node), [Answer(server_ids(info))], "server")
    if info.get("role") != "slave":
        return (node,), replicas_of(info)
    expected = Expected("replica", info["master_replid"])
    primary = Address(info["master_host"], int(info["master_port"])).expecting(expected)
    if (info := await _info(fleet, primary))["role"] != "master":
        raise CtlError(f"{node} replicates {primary}, which is a replica too", "Name the primary.")
    return (primary,), tuple({node, *replicas_of(info)})


async def reopen(
    credentials: Credentials, node: Address, pin: Pin, *, dry_run: bool = False
) -> tuple[Address, ...]:
    """Lets a server, or its whole cluster, accept writes again. Raises CtlError if a node is unreachable."""
    async with Fleet(credentials) as fleet:
        node = await past_proxy(fleet, node)
        try:
            primaries, replicas = await _nodes_of(fleet, node, pin)
        except LinkError as error:
            raise UnreachableError(str(error), hint_for(error.reason)) from error
        except ReplyError as error:
            raise refused(node, "INFO", error) from error
        if dry_run:
            for each in (*primaries, *replicas):
                await require_commands(fleet, each, _REOPENING, "import")
            return primaries
        writes = SourceWrites(fleet, primaries, replicas)
        await concurrently([partial(_save_reopening, fleet, each) for each in await writes.reopen()])
    if writes.unsure:
        names = ", ".join(map(str, sorted(writes.unsure)))
        raise UnreachableError(
            f"{names} could not be reached, and may still refuse writes", "Try again later."
        )
    return primaries


async def _save_reopening(fleet: Fleet, node: Address) -> None:
    """Other verbs save a Shoal node's settings, and the refusal with them. The files of other servers are
    left to the operator, whom the plan warns.
    """
    with suppress(ReplyError, LinkError):  # it may have no writable file
        if (server := server_name(await _info(fleet, node, "server"))).lower().startswith("shoal"):
            try:
                await rewrite_config(fleet, node, server=server)
            except NoAofError as error:
                raise CtlError(
                    f"the source accepts writes again, but ctl has not saved that: {error.text}",
                    f"{error.hint} Then run CONFIG REWRITE on its nodes, or a restart may close it again.",
                ) from error


def replicas_of(info: Mapping[str, str]) -> tuple[Address, ...]:
    """Parses INFO's `slave0:ip=127.0.0.1,port=7001,…`. Port 0 means a tool like ctl, which is skipped."""
    lines = (
        dict(part.split("=", 1) for part in value.split(",") if "=" in part)
        for name, value in info.items()
        if name.startswith("slave") and value.startswith("ip=")
    )
    expected = Expected("replica", info.get("master_replid", ""))
    return tuple(
        Address(each["ip"], int(each["port"])).expecting(expected) for each in lines if int(each["port"])
    )
