"""Replication as the rest of a node sees it: the role, our primary, our replicas, and their offsets.

A node has one stream (`node.replication.stream`) with two sides: `primary` sends it to replicas, and
`follower` receives it from a primary. A primary builds the stream from propagated changes. Changes are also
propagated on a replica, when it applies its primary's commands, but its stream ignores them and relays the
received bytes instead. So a write to a writable replica stays on that replica.

Source: https://redis.io/docs/management/replication/
"""

from collections.abc import Awaitable, Callable

import trio

from node.base.errors import CommandError
from node.base.faults import Faults
from node.base.state import StateFlag
from node.client.client import Client
from node.client.registry import POSTPONED, QUERYING
from node.config import table as directives
from node.context import NodeContext
from node.dataset.changes import SinkFunction
from node.dataset.lazyfree import LazyFree
from node.dispatch.dispatcher import Dispatcher
from node.dispatch.propagation import Sink
from node.key_migration.restore_jobs import RestoreJobs
from node.observe.access import AccessRecorder
from node.persistence.aof.service import Aof
from node.persistence.kept_files import KeptFiles
from node.persistence.loading import LoadProgress
from node.persistence.rdb_loader import Losses, RdbLoader
from node.persistence.snapshot import Snapshots, StreamPosition
from node.replication.backlog_reserve import BacklogReserve
from node.replication.confirmation import UNCERTAIN_READ
from node.replication.data_loss import NO_HISTORY, Advice, DataPosition, Origin, refuses_data_loss
from node.replication.failover import Failover
from node.replication.follower import Follower
from node.replication.primary import Primary
from node.replication.replicas import Replica
from node.replication.stream import Stream
from node.resp.encode import command, error
from node.tls.contexts import Tls

UNBLOCKED = error(
    b"UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)"
)

Task = Callable[[], Awaitable[None]]


class Replication:
    """Manages the node's role, its primary and its replicas.

    `sinks` is the list from `node.dispatch.propagation`. `hides_keys` returns whether a snapshot would lack
    keys of the stream. `dispatcher` returns the dispatcher, which is created later.

    Services register callbacks in `on_role_change`, `on_link_client` (a new client represents the primary)
    and `on_data_replaced` (the data set was replaced, so every key may have changed).
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        lazyfree: LazyFree,
        sinks: list[Sink | SinkFunction],
        accesses: AccessRecorder,
        faults: Faults,
        tls: Tls,
        loading: LoadProgress,
        snapshots: Snapshots,
        aof: Aof,
        loads: RestoreJobs,
        take_aux_data: Callable[[RdbLoader], None],
        losses: Losses,
        stream: Stream,
        new_client: Callable[[int], Client],
        dispatcher: Callable[[], Dispatcher],
        hides_keys: Callable[[], bool],
        used_bytes: Callable[[], int],
        hold_writes: Callable[[bool], None],
    ) -> None:
        self._config = context.config
        self._log = context.log
        self._clock = context.clock
        self._server_state = context.server_state
        self._clients = context.clients
        self._timers = context.timers
        self._policy = context.policy
        self._sinks = sinks
        self._make_client = new_client
        self._loop = context.loop
        self._nursery: trio.Nursery | None = None
        self._asked_offset = -1  # the offset for which `lagging` last requested acknowledgements
        self._withheld = False  # whether replicas are refused
        self._aof = aof
        self._changes = context.changes
        self.kept_files = KeptFiles(context, snapshots=snapshots, aof=aof)
        self.has_lost_files = False  # this and the next: see node.replication.data_loss
        self.origin: Origin | None = None
        self.on_role_change: list[Callable[[], None]] = [self._accept_loss]
        self.on_demoted: list[Callable[[], None]] = []  # may redirect blocked clients first
        self.on_data_replaced: list[Callable[[], None]] = []
        self.on_link_client: list[Callable[[Client], None]] = []
        self.stream = stream
        self.primary = Primary(
            context,
            stream=stream,
            snapshots=snapshots,
            spawn=self._spawn,
            makes_stream=lambda: self.is_primary,
            expected=lambda: self.expected_replicas(),
            hides_keys=hides_keys,
            selected_db=lambda: 0 if self.is_primary else self.follower.selected_db,
            on_backlog=self._choose_sink,
            used_bytes=used_bytes,
            hold_writes=hold_writes,
        )
        self.backlog_reserve = BacklogReserve(context.config, stream, self.primary.confirmation)
        self.follower = Follower(
            context,
            stream=self.stream,
            lazyfree=lazyfree,
            new_client=self._new_link_client,
            end_client=context.clients.remove,
            flush=self.primary.flush,
            loading=loading,
            on_link=self._update_server_state,
            on_replaced=self._data_replaced,
            on_new_history=self.primary.drop_replicas,
            accesses=accesses,
            faults=faults,
            tls=tls,
            aof=aof,
            kept_files=self.kept_files,
            loads=loads,
            take_aux_data=take_aux_data,
            losses=losses,
            dispatcher=dispatcher,
        )
        self.failover = Failover(context, stream=self.stream, primary=self.primary, roles=self)
        self.follower.failover = self.failover
        self.primary.confirmation.connect_to(aof)
        aof.writer.on_error += [self.choose_expiry, self.follower.check_hold]
        self.on_data_replaced.append(aof.start_anew)
        stream.on_new_id.extend([aof.writer.stop_positions, self._name_history])
        aof.on_change.append(self.follower.recheck)
        context.changes.on_flush.append(self._accept_loss)
        context.loop.writers.append(self.primary)
        context.clients.on_removed.append(self.primary.closed)
        context.config.on_change_of(
            (
                directives.REPLICA_READ_ONLY,
                directives.REPLICA_IGNORE_MAXMEMORY,
                directives.REPLICA_SERVE_STALE_DATA,
            ),
            self._update_server_state,
        )

    # Role and state

    @property
    def is_primary(self) -> bool:
        return self.follower.primary is None

    @property
    def primary_address(self) -> tuple[str, int] | None:
        """Host and port of the primary; None when we are one."""
        return self.follower.primary

    @property
    def link_up(self) -> bool:
        """Whether a replica is connected to its primary and in sync with it."""
        return self.follower.is_up

    @property
    def is_stuck(self) -> bool:
        """Whether a replica has received writes that it cannot apply."""
        return bool(self.follower.stuck)

    @property
    def was_linked(self) -> bool:
        """Whether a replica has been in sync with its primary since it was told to follow it."""
        return self.follower.was_up

    @property
    def replicas(self) -> list[Replica]:
        """The replicas that have asked for the stream: address, port, state, ack_offset, lag_s()."""
        return self.primary.replicas.present()

    def offset(self) -> int:
        """The stream offset of our data: produced (on a primary) or applied (on a replica)."""
        return self.stream.offset

    def position(self) -> StreamPosition | None:
        """The stream's position for a snapshot taken now; None if no partial resync could start there."""
        stream = self.stream
        if stream.backlog is None or stream.is_torn:
            return None
        db = stream.selected_db if self.is_primary else self.follower.selected_db
        return StreamPosition(db, stream.replid, stream.offset, self.primary.shard_position())

    def position_for_file(self, *, hides_keys: bool) -> StreamPosition | None:
        """Like `position`. An election compares a durable shard's files, even those that allow no resync."""
        if not hides_keys and (position := self.position()):
            return position._replace(current_ms=self._current_ms())
        stream, in_shard = self.stream, self.primary.shard_position()
        if not in_shard or stream.is_torn or self.follower.gave_up_data:
            return None
        return StreamPosition(0, stream.replid, stream.offset, in_shard).without_resync()

    def _current_ms(self) -> int:
        """The Unix time at which our data was last the shard's current data; 0 if unknown or not needed."""
        clock, cluster = self._clock, self.follower.cluster
        if not self.is_primary:
            data = self.follower.defended()
        elif self.origin is not None and cluster is not None and cluster.is_unproven:
            data = self.origin.loaded
        else:
            return clock.now_ms if refuses_data_loss(self._config) else 0
        return clock.now_ms - (clock.steady_ms - data.at_ms) if data and data.is_dated else 0

    def data_age_ms(self, now_ms: int) -> int | None:
        """How long ago a replica's data last matched its primary's; None if never, and on a primary."""
        return self.follower.data_age_ms(now_ms)

    def has_data(self) -> bool:
        """Whether a replica has a data set, even a stale or empty one, from a sync or from its files."""
        follower = self.follower
        has_any = follower.is_up or self.stream.offset > 0 or follower.held_keys() > 0
        return has_any and not follower.gave_up_data

    def replicas_in_step(self) -> int:
        """The number of replicas that have acknowledged having our data."""
        return self.primary.in_step()

    def replicas_attached(self) -> int:
        """The number of replicas that have asked for the stream."""
        return sum(r.acknowledges and not (r.snapshot_only or r.is_observer) for r in self.primary.replicas)

    def expected_replicas(self) -> int | None:
        """How many replicas this node should have; None outside a cluster."""
        cluster = self.follower.cluster
        return None if cluster is None else cluster.reachable_replicas()

    # Orders

    def follow(self, host: str, port: int, data_age_ms: int | None = None) -> None:
        """Becomes a replica of the given primary at once. If it already is, skips any pause before it
        reconnects.

        Pass `data_age_ms` if our data is known to be the new primary's too; it is the age of that data.
        """
        if self.follower.primary == (host, port):
            self.follower.hurry_up()
            return
        was_primary = self.is_primary
        self.primary.flush()
        if was_primary and self.stream.backlog is not None:
            self._log.notice(
                "Before turning into a replica, using my own master parameters to synthesize a cached "
                "master: I may be able to synchronize with the new master with just a partial transfer."
            )
        self.follower.follow((host, port), data_age_ms)
        if was_primary:
            self._defend_writes(is_replaced=data_age_ms is not None or self.follower.cluster is None)
            self._end_blocks()
        self._role_changed()

    def _defend_writes(self, *, is_replaced: bool) -> None:
        """On demotion: our successor may lack some (`node.replication.data_loss`)."""
        origin, cluster, stream = self.origin, self.follower.cluster, self.stream
        is_unchanged = not self._changes.total or (cluster is not None and cluster.is_unproven)
        if origin and is_unchanged and (origin.is_snapshot or origin.loaded.replid != NO_HISTORY):
            self.follower.defend_files(origin.loaded, is_saved=origin.is_snapshot)
        elif (is_replaced or (origin and is_unchanged)) and not self.follower.files:
            own = DataPosition(stream.replid, stream.data_offset, self._clock.update_steady())
            self.follower.defend_files(own, is_saved=False)

    def promote(self, *, expects_replicas: bool = False) -> None:
        """Becomes a primary at once, with the current data; does nothing on a primary.

        The history continues under a new id, and replicas of the old id may resync partially. With
        `expects_replicas`, writes wait for the replicas that they need (`node.replication.grace`).
        """
        if self.is_primary:
            return
        self.primary.grace.role_changed(expects_replicas=expects_replicas)  # before a shortage is logged
        now_ms = self._clock.update_steady()
        data = self.follower.defended() or DataPosition(self.stream.replid, self.stream.offset, now_ms)
        self.follower.follow(None)
        if self.follower.gave_up_data:  # the files still have it, and would replay new writes on top of it
            self.follower.gave_up_data = False
            self._data_replaced()
        self._branch()
        self._role_changed(expects_replicas=expects_replicas)
        self.origin = Origin(data, is_snapshot=False, started_ms=now_ms)

    def start_history(self) -> None:
        """Continues as a primary under a new replication id, after an election."""
        self._branch()
        self.primary.confirmation.role_changed()
        self.primary.update_state()

    def _branch(self) -> None:
        self.primary.flush()
        if self.primary.keeps_backlog:
            self.primary.open_backlog()
        self.stream.branch()
        self._log.notice(
            f"Setting secondary replication ID to {self.stream.replid2.decode()}, valid up to offset: "
            f"{self.stream.second_offset}. New replication ID is {self.stream.replid.decode()}"
        )
        self.primary.drop_replicas()
        self.primary.alone_from_now()

    def restart_from(
        self, position: StreamPosition, is_replica: bool, expired: list[tuple[int, bytes]]
    ) -> None:
        """After loading a snapshot taken at `position`: lets this node and its replicas resync partially.

        A primary starts a new history there, which replicas that were not further ahead can follow. `expired`
        lists the snapshot's keys (database, key) that were not loaded here, but that replicas may still have.
        """
        self.stream.adopt(position.replid, position.offset, self._config[directives.REPL_BACKLOG_SIZE])
        if is_replica:
            self.follower.begin_in(position.db)
            return
        self.stream.branch()
        self.primary.alone_from_now()
        self._choose_sink()
        for db_index, key in expired:
            self.stream.feed(db_index, command([b"DEL", key]))
        self.primary.flush()

    def _accept_loss(self) -> None:
        self.has_lost_files, self.origin = False, None

    def mark_exit(self) -> None:
        self._name_history()
        if self._aof.holds_all:
            self._aof.writer.mark_exit()

    def mark_position(self) -> None:
        """Lets the AOF's position follow a stream that moves without changes."""
        self._name_history()
        if self._aof.holds_all:
            self._aof.writer.mark()

    def _name_history(self) -> None:
        """For the AOF's marks (`node.persistence.aof.positions`). A record has its own positions."""
        stream = self.stream
        is_counted = stream.backlog is not None and not (stream.is_torn or self.follower.has_record)
        self._aof.writer.set_history(stream.replid if is_counted and refuses_data_loss(self._config) else b"")

    def follow_for(self, host: str, port: int, client: str) -> bool:
        """REPLICAOF from `client`; False if we already follow that primary."""
        if self.follower.primary == (host, port):
            self._log.notice(
                "REPLICAOF would result into synchronization with the master we are already connected with. "
                "No operation performed."
            )
            self.follower.hurry_up()
            return False
        self.follow(host, port)
        self._log.notice(f"REPLICAOF {host}:{port} enabled (user request from '{client}')")
        return True

    def stop_following(self, client: str) -> None:
        """REPLICAOF NO ONE by `client`."""
        if not self.is_primary:
            self.promote()
            self._log.notice(f"MASTER MODE enabled (user request from '{client}')")

    def set_record(self, *, has_record: bool) -> None:
        """Sets whether the shard has a record."""
        if has_record != self.follower.has_record:
            self.primary.keeps_backlog = self.follower.has_record = has_record
            self._update_server_state()

    def hold_offset(self, until_ms: int) -> None:
        """Freezes a paused primary's offset until `until_ms` (0 releases it), while the replica that takes
        over compares offsets: no PING, no GETACK, no key expiry.
        """
        if until_ms and self.primary.confirmation.is_pending:  # so the offset has not been announced yet
            self.primary.replicas.ask()
            self.primary.flush()
        self.primary.offset_held_until_ms = until_ms
        self._offset_hold_changed()
        if until_ms:
            self._timers.at(until_ms, self._offset_hold_changed)

    def _offset_hold_changed(self) -> None:
        self.primary.grace.is_stepping_down = self.primary.offset_held
        self.primary.update_state()
        self.choose_expiry()

    def when_confirmed(
        self, offset: int, callback: Callable[[], None], *, count: int = 0
    ) -> Callable[[], None]:
        """Calls `callback` once, and not at once, when `offset` is confirmed and `count` replicas have it.

        The replicas are asked. Returns a function that cancels the wait; a new history cancels it too.
        """
        replicas, replid = self.primary.replicas, self.stream.replid
        waiting: list[Callable[[], None]] = []  # `check` until the end, so that no cycle keeps the callback

        def check() -> None:
            if not (self.is_primary and self.stream.replid == replid):
                cancel()
            elif waiting and self.is_confirmed(offset, count=count):
                cancel()
                callback()

        def cancel() -> None:
            if waiting:
                replicas.on_ack.remove(waiting.pop())

        waiting.append(check)
        replicas.on_ack.append(check)
        replicas.ask()
        self._timers.after(0, check)
        return cancel

    def is_confirmed(self, offset: int, *, count: int = 0) -> bool:
        return self.primary.replicas.count(offset) >= count and self.primary.confirmation.is_confirmed(offset)

    # Requests

    def give_way(self, client: Client, replid: bytes) -> None:
        """PSYNC … FAILOVER: our primary wants to be our replica. Raises CommandError."""
        self._log.notice(f"Failover request received for replid {replid.decode('ascii', 'replace')}.")
        if self.is_primary:
            raise CommandError(b"ERR PSYNC FAILOVER can't be sent to a master.")
        if replid != self.stream.replid:
            raise CommandError(b"ERR PSYNC FAILOVER replid must match my replid.")
        self._config.store(directives.REPLICAOF, None)
        self.promote(expects_replicas=True)
        asker = f"id={client.id} addr={client.address.decode()}"
        self._log.notice(f"MASTER MODE enabled (failover request from '{asker}')")

    def advise(self, position: bytes) -> Advice:
        """Compares a replica's position with the data that we have started from. Raises CommandError."""
        if StateFlag.LOADING in self._server_state:
            raise CommandError(b"LOADING Redis is loading the dataset in memory")
        try:
            replica = DataPosition.decode(position, self._clock.update_steady())
        except ValueError:
            raise CommandError(b"ERR invalid data position") from None
        if self.origin is None or not refuses_data_loss(self._config):
            return Advice.FOLLOW
        advice, cluster = self.origin.advise(replica, self.stream.replid), self.follower.cluster
        is_late = advice is Advice.TAKEOVER and (cluster is None or not cluster.is_unproven)
        return Advice.KEEP if is_late else advice

    def withhold(self, *, withheld: bool) -> None:
        """Sets whether replicas are refused; existing ones are then disconnected."""
        if withheld and not self._withheld:
            self.primary.drop_replicas()
        self._withheld = withheld

    def serve(self, client: Client, replid: bytes | None, offset: int) -> None:
        """PSYNC (with a replication id, or `?`), or SYNC (None): turns a client into a replica.

        The reply is sent at once, or when a snapshot is ready. Raises CommandError.
        """
        if client.is_replica:
            return
        if self.failover.active:
            raise CommandError(b"NOMASTERLINK Can't SYNC while failing over")
        if self._withheld and not self.primary.replicas.of(client).snapshot_only:
            raise CommandError(b"NOMASTERLINK Can't SYNC with the copy of another node")
        if not self.is_primary and not self.link_up:
            raise CommandError(b"NOMASTERLINK Can't SYNC while not connected with my master")
        name = self.primary.replicas.of(client).name
        self._log.notice(f"Replica {name} asks for synchronization")
        if replid is None or not self.primary.partial(client, replid, offset):
            self.primary.full(client, acknowledges=replid is not None)

    def lagging(self) -> list[str]:
        """Replicas that have not acknowledged our last change, for a shutdown to wait for.

        They are asked once for each change; those that are still being sent a snapshot lag too.
        """
        offset, now_ms = self.stream.data_offset, self._clock.steady_ms
        behind = [
            f"{replica.name} reported offset {offset - replica.ack_offset} behind master, "
            f"lag={replica.lag_s(now_ms)}, state={replica.state.value}"
            for replica in self.primary.replicas
            if replica.acknowledges
            and not (replica.snapshot_only or replica.is_observer)
            and replica.ack_offset < offset
        ]
        if behind and offset != self._asked_offset:
            self._asked_offset = offset
            self.primary.replicas.ask()
            self.primary.flush()
        return behind

    def hand_over(self) -> None:
        """Before a cluster primary shuts down: tells a fully synced replica to take over at once.

        All replicas read the same stream, and the others skip the command. A replica that has not sent its
        node id does not know the command and would fail on it; with such a replica, nothing is sent.
        """
        replicas = self.primary.replicas.online()
        if not all(replica.node_id for replica in replicas):
            self._log.notice("Unable to perform auto failover on shutdown since there are legacy replicas.")
            return
        caught_up = [
            replica
            for replica in replicas
            if replica.counts and replica.ack_offset >= self.stream.data_offset
        ]
        if not caught_up:
            self._log.notice("Unable to find a replica to perform the auto failover on shutdown.")
            return
        node_id = caught_up[0].node_id
        self._log.notice(f"Perform auto failover to replica {node_id.decode()} on shutdown.")
        self.stream.feed_bare([b"CLUSTER", b"FAILOVER", b"FORCE", b"REPLICAID", node_id])
        self.primary.flush()
        self._loop.end_turn()

    # Tasks

    async def run(self) -> None:
        """The task; runs until cancelled."""
        configured = self._config[directives.REPLICAOF]
        if configured is not None:
            self.follow(*configured)
        async with trio.open_nursery() as self._nursery:
            await self.follower.run()

    def every_second(self) -> None:
        self._clock.update()
        self.primary.every_second()
        self.mark_position()  # before a PING is sent
        self.follower.every_second()
        self.backlog_reserve.every_second()

    def _spawn(self, task: Task) -> bool:
        if self._nursery is None:
            return False
        self._nursery.start_soon(task)
        return True

    # Reacting to changes

    def _role_changed(self, *, expects_replicas: bool = False) -> None:
        self.primary.grace.role_changed(expects_replicas=expects_replicas)
        self.primary.offset_held_until_ms = 0
        self.primary.confirmation.role_changed()
        self.choose_expiry()
        self._choose_sink()
        self._update_server_state()
        for callback in self.on_role_change:
            callback()

    def choose_expiry(self) -> None:
        """Updates the expiry policy, after `keys_expire` or the import mode may have changed."""
        self._policy.would_expire, self._policy.is_replica = self.keys_expire, not self.is_primary
        self._policy.expires = self.keys_expire and not self._policy.imports

    @property
    def keys_expire(self) -> bool:
        """Whether keys may expire: not on a replica, and not while writes are paused or the AOF fails."""
        is_paused = self.primary.offset_held or StateFlag.PAUSED in self._server_state
        return self.is_primary and not (is_paused or self._aof.writer.error)

    def _choose_sink(self) -> None:
        self._name_history()
        wanted = self.stream.is_produced = self.is_primary and self.stream.backlog is not None
        if wanted and self.stream not in self._sinks:
            self._sinks.append(self.stream)
        elif not wanted and self.stream in self._sinks:
            self._sinks.remove(self.stream)

    def _update_server_state(self) -> None:
        config = self._config
        replica = not self.is_primary
        self.follower.check_copy()
        self._server_state.set(StateFlag.REPLICA, replica and self.follower.is_read_only)
        stale = replica and not self.link_up and not config[directives.REPLICA_SERVE_STALE_DATA]
        self._server_state.set(StateFlag.STALE, stale)
        self.primary.update_state()

    def _data_replaced(self) -> None:
        for callback in self.on_data_replaced:
            callback()

    def _end_blocks(self) -> None:
        """Unblocks and closes blocked clients, which would wait for ever on a replica.

        A query goes on, unless its reply needs the guard, which a replica lacks.
        """
        for callback in self.on_demoted:
            callback()
        for client in self._clients:
            if client.blocked is None or client.blocked.kind == POSTPONED:
                continue
            if client.blocked.kind != QUERYING:
                self._clients.redirect(client, UNBLOCKED)
                if client.proxy is None:
                    client.close_after_reply()
            elif self._clients.guard.has_record:
                self._clients.refuse_read(client, UNCERTAIN_READ)

    def _new_link_client(self, address: bytes) -> Client:
        client = self._make_client(next(self._clients.next_ids))
        client.address = address
        client.from_primary = True
        self._clients.add(client)
        for callback in self.on_link_client:
            callback(client)
        return client
