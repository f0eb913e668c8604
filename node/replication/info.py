"""INFO's replication section, and ROLE.

Source: https://redis.io/commands/info/ and https://redis.io/commands/role/
"""

from collections.abc import Iterator
from functools import partial
from operator import attrgetter

from node.base.clock import Clock
from node.config import table as directives
from node.config.config import Config
from node.observe.info import Derived, Fields, If, Info, Item, Of, Size, only_if
from node.replication.follower import LinkState
from node.replication.primary import Primary
from node.replication.replicas import Replicas, ReplicaState
from node.replication.service import Replication
from node.resp.encode import array, bulk, integer

_PRIMARY = [("role", "master")]


def add_replication(info: Info, replication: Replication, config: Config, clock: Clock) -> None:
    """The section, in Redis's order."""
    stream = replication.stream

    of_replica = partial(_of_replica, replication, config, clock)
    info.add("replication", If(Of(replication.follower, "primary"), of_replica, _PRIMARY))
    _add_replicas(info, replication.primary, config, clock)
    info.add(
        "replication",
        {
            "master_failover_state": Derived(attrgetter("value"), Of(replication, "failover.state")),
            "master_replid": Of(stream, "replid"),
            "master_replid2": Of(stream, "replid2"),
            "master_repl_offset": Of(stream, "offset"),
            "second_repl_offset": Of(stream, "second_offset"),
            "repl_backlog_size": Item(config.values, directives.REPL_BACKLOG_SIZE),
        },
    )
    backlog, has_backlog = Of(stream, "backlog"), Of(stream, "has_backlog")
    info.add(
        "replication",
        {
            "repl_backlog_active": has_backlog,
            "repl_backlog_first_byte_offset": If(has_backlog, lambda: backlog().first, 0),
            "repl_backlog_histlen": Size(If(has_backlog, backlog, ())),
        },
    )
    spilled = If(Size(replication.primary.replicas.all), replication.primary.spill.size_bytes, None)
    info.add("replication", {"repl_spilled_bytes": spilled, "kept_files": replication.kept_files.shown})


def _of_replica(replication: Replication, config: Config, clock: Clock) -> Iterator[tuple[str, object]]:
    follower, now_ms = replication.follower, clock.steady_ms
    yield "role", "slave"
    host, port = replication.primary_address or ("", 0)
    applier, receiver = follower.applier, follower.receiver
    heard_s = -1 if follower.last_io_ms is None else (now_ms - follower.last_io_ms) // 1000
    yield "master_host", host
    yield "master_port", port
    yield "master_link_status", "up" if follower.is_up else "down"
    yield "master_last_io_seconds_ago", heard_s if follower.is_up else -1
    yield "master_sync_in_progress", int(follower.state is LinkState.SYNC)
    yield "slave_read_repl_offset", applier.read_offset if applier is not None else replication.offset()
    yield "slave_repl_offset", replication.offset()
    if receiver is not None:
        total, read = receiver.total_bytes, receiver.bytes_read
        yield "master_sync_total_bytes", total
        yield "master_sync_read_bytes", read
        yield "master_sync_left_bytes", total - read
        yield "master_sync_perc", f"{100 * read / total if total else 0.0:.2f}"
        yield "master_sync_last_io_seconds_ago", max(heard_s, 0)
    if not follower.is_up:
        down_ms = follower.down_since_ms
        yield "master_link_down_since_seconds", -1 if down_ms is None else (now_ms - down_ms) // 1000
        if follower.trouble:
            yield "master_link_error", follower.trouble
    if follower.stuck:
        yield "master_stream_error", follower.stuck
    # Priority 0 is the only way to keep sentinels from promoting this replica.
    yield "slave_priority", 0 if follower.stuck else config[directives.REPLICA_PRIORITY]
    yield "slave_read_only", int(follower.is_read_only)
    yield "replica_announced", int(config[directives.REPLICA_ANNOUNCED])


def _add_replicas(info: Info, primary: Primary, config: Config, clock: Clock) -> None:
    replicas, confirmation = primary.replicas, primary.confirmation
    wanted = Item(config.values, directives.MIN_REPLICAS_TO_WRITE)
    max_lag = Item(config.values, directives.MIN_REPLICAS_MAX_LAG)
    in_grace = If(lambda: primary.grace.is_active, 1, 0)
    info.add(
        "replication",
        {
            "connected_slaves": If(Size(replicas.all), Size(replicas.present), 0),
            "min_slaves_good_slaves": If(wanted, If(max_lag, primary.good_replicas, None), None),
            "grace_period_active": If(Of(confirmation, "wanted"), in_grace, If(wanted, in_grace, None)),
        },
    )
    info.add("replication", only_if(lambda: _of_confirmation(primary), Of(confirmation, "wanted")))
    info.add("replication", only_if(lambda: _of_replicas(replicas, clock.steady_ms), Size(replicas.all)))


def _of_replicas(replicas: Replicas, now_ms: int) -> Iterator[tuple[str, str]]:
    for number, replica in enumerate(replicas.present()):
        state = "online" if replica.is_online else replica.state.value  # which takes three calls
        text = (
            f"ip={replica.address.decode()},port={replica.port},state={state},"
            f"offset={replica.ack_offset},lag={replica.lag_s(now_ms)}"
        )
        yield f"slave{number}", text


def _of_confirmation(primary: Primary) -> Fields:
    """Returns the fields that are shown while min-replicas-to-acknowledge is set."""
    confirmation = primary.confirmation
    short = "degraded" if not confirmation.refuses else "waiting" if primary.grace.is_pausing else "refusing"
    return [
        ("confirmation_state", short if confirmation.is_short else "ok"),
        ("confirming_replicas", confirmation.confirming()),
        ("unconfirmed_writes", confirmation.unconfirmed),
    ]


def role_reply(replication: Replication) -> bytes:
    """ROLE's answer."""
    address = replication.primary_address
    if address is None:
        online = [
            array([bulk(r.address), bulk(b"%d" % r.port), bulk(b"%d" % r.ack_offset)])
            for r in replication.replicas
            if r.state is ReplicaState.ONLINE
        ]
        return array([bulk(b"master"), integer(replication.offset()), array(online)])
    host, port = address
    state = replication.follower.state
    offset = replication.offset() if replication.link_up else -1
    return array(
        [bulk(b"slave"), bulk(host.encode()), integer(port), bulk(state.value.encode()), integer(offset)]
    )
