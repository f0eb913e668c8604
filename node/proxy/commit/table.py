"""A shard's prepared parts and done marks. They are data: the log, replicas and snapshots have them too.

On a primary, each part has a reservation (`node.dispatch.reservations`) until it runs or is dropped. Its link
usually decides that at once, by EXEC or DISCARD. Otherwise the part is *undecided*, and left to the resolver.
"""

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from functools import partial
from itertools import starmap

from gossip.core import Core
from node.base.errors import CommandError
from node.client.client import Client
from node.config.table import CLUSTER_PROXY_TIMEOUT
from node.context import NodeContext
from node.dispatch.propagation import PropagationLog
from node.dispatch.reservations import Reservations
from node.formats.rdb.file import RdbWriter
from node.formats.rdb.foreign import BEFORE_KEYS
from node.formats.rdb.primitives import RdbDialect
from node.formats.stream_marks import COMMIT
from node.observe.python_heap import exempted
from node.persistence.rdb_loader import RdbLoader
from node.proxy.commit import entries
from node.proxy.commit.running import PartRunner
from node.registry.command import Command
from node.resp.encode import command
from node.resp.request import RequestParser

_AUX_NAME = b"shoal-commit"
_OTHER_SHARDS = b"TRYAGAIN The nodes do not agree on the shards of this transaction yet"
_UNDECIDED = b"-UNCONFIRMED The part is prepared, and its shard will decide it\r\n"


@dataclass(slots=True, eq=False)
class Part:
    """`reservation` is 0 on a replica. `reply` waits for the `link`, if the resolver has run the part."""

    name: bytes
    shards: bytes
    entry: bytes
    reservation: int = 0
    link: Client | None = None
    reply: bytes = _UNDECIDED


@dataclass(slots=True, eq=False)
class Undecided:
    """`prepared_at` has the shards that are known to have prepared their parts. `since_ms` is steady time."""

    part: Part
    since_ms: int
    prepared_at: set[bytes] = field(default_factory=set)


class PreparedParts:
    """The dictionaries are by transaction name. `marks` has the shards of those that have run here."""

    def __init__(
        self,
        context: NodeContext,
        *,
        core: Core,
        reservations: Reservations,
        propagation: PropagationLog,
        runner: PartRunner,
    ) -> None:
        self._clock, self._policy, self._log = context.clock, context.policy, context.log
        self._config, self._runner = context.config, runner
        self._core, self._reservations, self._propagation = core, reservations, propagation
        self._by_link: dict[int, Part] = reservations.prepared
        self._known_shards: set[bytes] = set()
        self.parts: dict[bytes, Part] = {}
        self.undecided: dict[bytes, Undecided] = {}
        self.marks: dict[bytes, bytes] = {}
        self.on_undecided: list[Callable[[], None]] = []
        reservations.parts = self

    @property
    def patience_ms(self) -> int:
        """How long requests wait for an undecided part."""
        return self._config[CLUSTER_PROXY_TIMEOUT]

    # For links. The caller logs the entries that these return. Worker threads call the first two.

    def prepare(
        self,
        link: Client,
        name: bytes,
        shards: bytes,
        since_ms: int,
        slots: Collection[int],
        encoded: bytes,
        requests: list[tuple[Command, list[bytes]]],
    ) -> bytes:
        """Raises CommandError unless we could ask every shard, and they would ask us."""
        named = shards.split(b",")
        if not self._known_shards.issuperset(named):
            self._known_shards = set(map(entries.shard_of, self._core.state.members.values()))
        if len(self._known_shards.intersection(named)) < len(named) or self.own_shard not in named:
            raise CommandError(_OTHER_SHARDS)
        header = entries.Header(name, shards, since_ms, link.db.index, slots)
        entry = exempted(entries.prepared(header, self._runner.context_of(link, requests), encoded))
        self.parts[name] = self._by_link[link.id] = Part(name, shards, entry, link.id, link)
        return entry

    def begin_run(self, link: Client) -> tuple[bytes | None, bytes]:
        """For EXEC: the entry if the link is to run its requests; else None and the reply."""
        part = self._take_from(link)
        if self.parts.get(part.name) is not part:
            return None, part.reply
        if part.name in self.undecided:
            if not self._core.ok:
                return None, part.reply
            link.now_ms = entries.header_of(part.entry).since_ms
        return self._mark_done(part), b""

    def discard(self, link: Client) -> None:
        part = self._take_from(link)
        if self.parts.get(part.name) is part:
            self.end([part.name])

    def detached(self, link_id: int, reservation: int) -> None:
        """The link has gone, or has kept the part waiting for its lease."""
        part = self._by_link[link_id]
        part.reservation = reservation
        self._leave_to_resolver(part)

    def _take_from(self, link: Client) -> Part:
        part = self._by_link.pop(link.id)
        part.link = None
        return part

    # For the resolver

    @property
    def own_shard(self) -> bytes:
        return entries.shard_of(self._core.state.me)

    def run(self, part: Part) -> None:
        """A client that caches keys gets no reply, since its reads were not tracked."""
        link, state = part.link, self._core.state
        if all(
            slot in state.me.slots or slot in state.importing for slot in entries.header_of(part.entry).slots
        ):
            reply = self._runner.run(part.entry, link, partial(self._log_done, part))
            if link is not None and link.tracked is None:
                part.reply = reply
        else:
            self._log.warning(
                f"Transaction {part.name.decode()} cannot run here: a slot has been reassigned."
            )
            self._log_done(part)

    def end(self, names: list[bytes]) -> None:
        """Drops parts, or forgets marks. Without names, it only adds to the log."""
        self.follow(entries.ended(names))

    def _log_done(self, part: Part) -> None:
        self._propagation.propagate(0, [b"PING", self._mark_done(part)])

    def _mark_done(self, part: Part) -> bytes:
        self._remove(part.name)
        self.marks[part.name] = part.shards
        return entries.done(part.name, part.shards)

    def _remove(self, name: bytes) -> None:
        self.marks.pop(name, None)
        self.parts.pop(name, None)
        if (undecided := self.undecided.pop(name, None)) is not None:
            self._reservations.free(undecided.part.reservation)

    def _leave_to_resolver(self, part: Part) -> None:
        self.undecided[part.name] = Undecided(part, self._clock.update_steady())
        for callback in self.on_undecided:
            callback()

    # Replication and files

    def follow(self, mark: bytes) -> None:
        """Applies and logs an entry, as from the primary or the AOF. Other marks are ignored."""
        if mark.startswith(COMMIT):
            self._apply(mark)
            self._propagation.propagate(0, [b"PING", mark])

    def _apply(self, entry: bytes) -> None:
        if entry.startswith(entries.PREPARED):
            name, shards, _ = entry[len(entries.PREPARED) : entry.index(b"\n")].split(b" ", 2)
            self._remove(name)
            self.parts[name] = part = Part(name, shards, exempted(entry))
            self._inherit(part)
        elif entry.startswith(entries.DONE):
            name, shards = entry.removeprefix(entries.DONE).split()
            self._remove(name)
            self.marks[name] = shards
        else:
            for name in entry.removeprefix(entries.ENDED).split():
                self._remove(name)

    def _inherit(self, part: Part) -> None:
        if not self._policy.is_replica:
            header = entries.header_of(part.entry)
            part.reservation = self._reservations.hold(list(header.slots), header.since_ms)
            self._leave_to_resolver(part)

    def role_changed(self) -> None:
        """Another primary may have said that it knows nothing of what is reserved here."""
        self._reservations.end_unprepared()
        self._release_all()
        for part in self.parts.values():
            self._inherit(part)

    def _release_all(self) -> None:
        self._by_link.clear()
        self.undecided.clear()
        for part in self.parts.values():
            self._reservations.free(part.reservation)
            part.reservation, part.link = 0, None

    def clear(self) -> None:
        self._release_all()
        self.parts.clear()
        self.marks.clear()

    def take_from(self, snapshot: RdbLoader) -> None:
        self.clear()
        for listed in RequestParser().feed(snapshot.aux.get(_AUX_NAME, b"")):
            for entry in listed:
                self._apply(entry)

    def _entries(self) -> list[bytes]:
        return [*(part.entry for part in self.parts.values()), *starmap(entries.done, self.marks.items())]

    def saved_records(
        self, writer: RdbWriter, when: int, _dialect: RdbDialect, _is_sync: bool
    ) -> Iterator[bytes]:
        is_due = when == BEFORE_KEYS and (self.parts or self.marks)
        return iter([writer.aux(_AUX_NAME, command(self._entries()))] if is_due else ())

    def saved_commands(self) -> Iterator[bytes]:
        return (command([b"PING", entry]) for entry in self._entries())
