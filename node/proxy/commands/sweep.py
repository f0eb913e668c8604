"""Runs one request on all shards, also while slots move.

Each node gets the request between two _COVERAGE requests, which say what slots it has. The replies count only
if they cover every slot exactly once. If not, all are asked again, until `cluster-proxy-timeout`.

Two things involve several nodes: a transaction across shards, and a key that MIGRATE moves. Where either can
occur, fences (`node.dispatch.reservations`) make it happen **before the request on all of its nodes, or after
it on all of them**:

1. Each node is fenced, in the order that transactions use. What it has begun ends, and it begins no more.
2. Each fence is sealed against arriving keys. Sealing it earlier would keep a MIGRATE from ending.
3. Each node runs the request and ends its fence, so a slow shard holds up no other.

The first attempt assumes that no key moves. It neither waits for MIGRATE nor seals, and is void if a slot
turns out to be open or a key arrives behind a fence.

Redis and Valkey lack _COVERAGE. Their slots are taken from this node's view of the cluster.
"""

from collections.abc import Callable
from functools import partial, reduce
from operator import or_
from typing import NamedTuple

import trio

from gossip.slots import SlotSet
from node.observe.python_heap import exempted
from node.proxy.forwarding.frames import elements, text
from node.proxy.peers.exchanges import Exchange, reply_to
from node.proxy.peers.pool import NoLinkError, PoolLink
from node.proxy.peers.refusals import refusal_in
from node.proxy.peers.retries import UNKNOWN
from node.proxy.peers.topology import Address
from node.proxy.sessions.gathering import ClusterClient, PartFailedError, check_room, checked, first_error
from node.resp.encode import OK, ONE, array, command

_NOT_SERVED = b"-CLUSTERDOWN The request needs every shard, and not all of them answered in time\r\n"
_PARTLY_DONE = b"-UNCONFIRMED Not every shard has confirmed the change. Repeat the request. "


class Answer(NamedTuple):
    """One node's reply, with the fields of _COVERAGE. `key_count` is None if the node lacks that command."""

    reply: bytes
    slots: SlotSet
    migrating: dict[bytes, str]
    key_count: int | None
    digests: bytes  # an encoded array


class _RetryError(Exception):
    """The attempt has failed, but the next may succeed."""


class _NewImporterError(Exception):
    """The attempt was made without knowing of a move, and may be repeated at once."""


class Sweep:
    """`run` raises PartFailedError, for any error but `harmless`."""

    def __init__(
        self,
        cluster: ClusterClient,
        argv: list[bytes],
        *,
        uses_keys: bool = True,
        with_digests: bool = False,
        harmless: bytes = b"",
    ) -> None:
        self._cluster, self._requests = cluster, cluster.pool.requests
        self._request = command(argv)
        self._uses_keys, self._with_digests, self._harmless = uses_keys, with_digests, harmless
        self._retry_budget = cluster.sender.retry_budget()
        self._importers: set[Address] = set()  # they may have no slots yet
        self._expects_moves = False
        self._nodes: list[Address] = []  # of this attempt
        self._holders: set[Address] = set()  # those of them that have keys to flush, but no slots
        self._fenced: dict[PoolLink, bytes] = {}  # with the count of arrivals, if that has to stay the same
        self.changes: list[bytes] = []  # the replies of all attempts at a change

    async def run(self, *, is_change: bool = False) -> list[Answer]:
        """A change waits until all shards answer, so that an outage does not flush the others repeatedly."""
        budget = self._retry_budget
        while True:
            deadline_s = trio.current_time() + budget.left_s
            try:
                return await self._attempt(is_change=is_change)
            except _NewImporterError:
                continue
            except _RetryError:
                pass
            finally:
                while self._fenced:
                    self._fenced.popitem()[0].tell(self._requests.unfence, 1)
            budget.left_s = deadline_s - trio.current_time()
            if not await self._cluster.sender.pause(self._cluster.pool, budget):
                raise PartFailedError(_NOT_SERVED)

    async def _attempt(self, *, is_change: bool) -> list[Answer]:
        topology = self._cluster.topology
        if is_change and self._uses_keys:
            await self._find_holders()
        primaries = topology.primaries()
        if not primaries or len(primaries) < len(topology.shard_slots()):
            raise _RetryError
        nodes = {*primaries, *(self._importers | self._holders).intersection(topology.everyone())}
        self._nodes = sorted(nodes, key=topology.node_ids().__getitem__)
        if is_change:
            self._find_moves(await self._ask_all(self._survey))
        moves: dict[Address, set[bytes]] = {}
        for node in self._nodes if self._expects_moves or self._cluster.has_transactions else ():
            await self._exchange([node], self._fence)
        if self._expects_moves:
            moves = self._find_moves(await self._ask_all(self._survey))
        answers = await self._ask_all(partial(self._run_at, moves, is_change=is_change))
        if self._find_moves(answers) != moves and self._with_digests:
            raise _RetryError
        return [answers[node] for node in self._nodes]

    async def _find_holders(self) -> None:
        """No owner names a primary that imports from Redis, or whose import has been given up."""
        cluster, encode = self._cluster, self._requests.encode

        def ask(_link: PoolLink) -> Exchange[bool]:
            if (reply := (yield from reply_to(encode(b"_COVERAGE", b"KEYS")))).startswith(b"-ERR"):
                reply = yield from reply_to(encode(b"INFO", b"keyspace"))
            return reply == ONE or b":keys=" in reply

        results = await cluster.sender.exchange(
            cluster.pool, cluster.topology.others(with_replicas=False), ask
        )
        self._holders = {node for node, has_keys in results.items() if has_keys is True}

    def _find_moves(self, answers: dict[Address, Answer]) -> dict[Address, set[bytes]]:
        """The slots that leave or reach each node key by key. Raises if this attempt cannot cover them."""
        moves: dict[Address, set[bytes]] = {}
        known = len(self._importers)
        for source, answer in answers.items():
            for slot, node_id in answer.migrating.items():
                if (target := self._cluster.topology.address_of_node(node_id)) is None:
                    raise _RetryError
                self._importers.add(target)
                for node in (source, target):
                    moves.setdefault(node, set()).add(slot)
        if moves and self._uses_keys and not self._expects_moves:
            self._expects_moves = True
            raise _NewImporterError
        if not moves.keys() <= answers.keys():
            raise _NewImporterError if len(self._importers) > known else _RetryError
        former = self._importers - self._holders - moves.keys()  # one of them may be a replica by now
        self._nodes = [node for node in self._nodes if answers[node].slots or node not in former]
        return moves

    async def _ask_all(self, ask: Callable[[PoolLink], Exchange[Answer]]) -> dict[Address, Answer]:
        """Raises _RetryError unless all nodes answer, and cover every slot exactly once."""
        assigned = self._cluster.topology.assigned_slots()
        answers = await self._exchange(self._nodes, ask)
        slots = [answer.slots for answer in answers.values()]
        covered = reduce(or_, slots)
        if assigned - covered or len(covered) != sum(map(len, slots)):
            raise _RetryError
        return answers

    async def _exchange[T](
        self, nodes: list[Address], begin: Callable[[PoolLink], Exchange[T]]
    ) -> dict[Address, T]:
        results = await self._cluster.sender.exchange(self._cluster.pool, nodes, begin)
        failures = [each.reply for each in results.values() if isinstance(each, NoLinkError)]
        checked([reply for reply in failures if reply is not None and refusal_in(reply, 0) is None])
        if failures:
            raise _RetryError
        return {node: each for node, each in results.items() if not isinstance(each, NoLinkError)}

    def _fence(self, link: PoolLink) -> Exchange[None]:
        if link.is_native:
            self._fenced[link], steps = b"", [self._requests.fence]
            if self._uses_keys:
                steps.append(self._requests.drain if self._expects_moves else self._requests.arrivals)
            replies = yield from self._call(steps)
            if self._uses_keys and not self._expects_moves:
                self._fenced[link] = replies[-1]

    def _survey(self, link: PoolLink) -> Exchange[Answer]:
        """Asks for the node's slots, and seals its fence if it has one."""
        if not link.is_native:
            return Answer(OK, self._slots_of(link.node), {}, None, array([]))
        seal = [self._requests.seal] if self._is_fenced(link) and self._uses_keys else []
        coverage, *held = yield from self._call([self._requests.coverage, *seal])
        if held not in ([], [ONE]):
            raise NoLinkError  # the fence has expired
        return _parse_answer(OK, coverage, coverage)

    def _run_at(
        self, moves: dict[Address, set[bytes]], link: PoolLink, *, is_change: bool
    ) -> Exchange[Answer]:
        if link.is_native:
            before = after = self._requests.coverage
            if self._with_digests and moves:
                after = self._requests.encode(b"_COVERAGE", b"DIGESTS", *moves.get(link.node, ()))
            requests = [before, self._request, after]
        else:
            requests, assumed = [self._request], self._slots_of(link.node)
        is_fenced = self._is_fenced(link)
        if arrivals := self._fenced.pop(link, b""):
            requests.append(self._requests.arrivals)
        if is_fenced:
            requests.append(self._requests.unfence)
        replies = yield from self._call(requests, is_write=self._cluster.is_write)
        reply = replies[1 if link.is_native else 0]
        if is_change:
            self.changes.append(reply)
            member = self._cluster.topology.member_at(link.node)
            if self._cluster.note_slotless and member is not None and not member.slots:
                self._cluster.note_slotless(member)
        if is_fenced and replies.pop() != ONE:
            raise NoLinkError  # the fence has expired
        if arrivals and replies.pop() != arrivals:
            self._expects_moves = True
            raise NoLinkError
        if not link.is_native:
            return Answer(reply, assumed & self._slots_of(link.node), {}, None, array([]))
        return _parse_answer(reply, replies[0], replies[-1])

    def _is_fenced(self, link: PoolLink) -> bool:
        """Raises NoLinkError if the node's fence has ended with an earlier link."""
        if link not in self._fenced and any(each.node == link.node for each in self._fenced):
            raise NoLinkError
        return link in self._fenced

    def _call(self, requests: list[bytes], *, is_write: bool = False) -> Exchange[list[bytes]]:
        """Raises NoLinkError, with the node's error if it has given one."""
        if (replies := (yield requests)) is None:
            raise NoLinkError(UNKNOWN if is_write else None)
        if (error := first_error([reply for reply in replies if reply != self._harmless])) is not None:
            raise NoLinkError(error)
        return replies

    def _slots_of(self, node: Address) -> SlotSet:
        member = self._cluster.topology.member_at(node)
        return SlotSet() if member is None else member.slots


def _parse_answer(reply: bytes, coverage_before: bytes, coverage_after: bytes) -> Answer:
    check_room([coverage_after])
    bitmap, pairs, key_count, digests = elements(coverage_after)
    slots = SlotSet.from_bitmap(text(bitmap)) if elements(coverage_before)[0] == bitmap else SlotSet()
    migrating = {text(slot): text(target).decode() for slot, target in map(elements, elements(pairs))}
    return Answer(reply, slots, migrating, int(key_count[1:]), exempted(digests))


async def change_every_shard(
    cluster: ClusterClient, argv: list[bytes], *, uses_keys: bool = False, harmless: bytes = b""
) -> list[bytes]:
    """Runs a request that may be repeated, and returns all its replies. Raises PartFailedError."""
    sweep = Sweep(cluster, argv, uses_keys=uses_keys, harmless=harmless)
    try:
        answers = await sweep.run(is_change=True)
        if uses_keys and any(answer.key_count is None for answer in answers):
            await sweep.run(is_change=True)  # Redis has no fences, so a key may have evaded the first run
    except PartFailedError as error:
        if sweep.changes and not error.reply.startswith(b"-UNCONFIRMED"):
            raise PartFailedError(_PARTLY_DONE + error.reply[1:]) from None
        raise
    return sweep.changes
