"""INFO's replication section, and ROLE.

Source: https://redis.io/commands/info/ and https://redis.io/commands/role/
"""

from __future__ import annotations

from collections.abc import Iterator

from node.base.clock import Clock
from node.config import table as directives
from node.config.config import Config
from node.observe.info import Fields, Info, Item, Of
from node.replication.backlog import Backlog
from node.replication.confirmation import Confirmation
from node.replication.follower import LinkState
from node.replication.replicas import State
from node.replication.service import Replication
from node.resp.encode import array, bulk, integer

_PRIMARY = [("role", "master")]


def add_replication(info: Info, replication: Replication, config: Config, clock: Clock) -> None:
    """The section, in Redis's order."""
    stream = replication.stream

    info.add("replication", lambda: _of_role(replication, config, clock.steady_ms))
    info.add("replication", lambda: _of_replicas(replication, config, clock.steady_ms))
    info.add(
        "replication",
        {
            "master_failover_state": lambda: replication.failover.state.value,
            "master_replid": Of(stream, "replid"),
            "master_replid2": Of(stream, "replid2"),
            "master_repl_offset": Of(stream, "offset"),
            "second_repl_offset": Of(stream, "second_offset"),
            "repl_backlog_size": Item(config.values, directives.REPL_BACKLOG_SIZE),
        },
    )
    info.add("replication", lambda: _of_backlog(stream.backlog))


def _of_backlog(backlog: Backlog | None) -> Fields:
    active, first, size = (0, 0, 0) if backlog is None else (1, backlog.first, len(backlog))
    return [
        ("repl_backlog_active", active),
        ("repl_backlog_first_byte_offset", first),
        ("repl_backlog_histlen", size),
    ]


def _of_role(replication: Replication, config: Config, now_ms: int) -> Fields:
    return _PRIMARY if replication.is_primary else _of_replica(replication, config, now_ms)


def _of_replica(replication: Replication, config: Config, now_ms: int) -> Iterator[tuple[str, object]]:
    follower = replication.follower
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
    yield "slave_read_only", int(config[directives.REPLICA_READ_ONLY])
    yield "replica_announced", int(config[directives.REPLICA_ANNOUNCED])


def _of_replicas(replication: Replication, config: Config, now_ms: int) -> Fields:
    replicas = replication.replicas
    fields: list[tuple[str, object]] = [("connected_slaves", len(replicas))]
    if config[directives.MIN_REPLICAS_TO_WRITE] and config[directives.MIN_REPLICAS_MAX_LAG]:
        fields.append(("min_slaves_good_slaves", replication.primary.good_replicas()))
    if replication.primary.confirmation.wanted:
        fields += _of_confirmation(replication.primary.confirmation)
    for number, replica in enumerate(replicas):
        text = (
            f"ip={replica.address.decode()},port={replica.port},state={replica.state.value},"
            f"offset={replica.ack_offset},lag={replica.lag_s(now_ms)}"
        )
        fields.append((f"slave{number}", text))
    return fields


def _of_confirmation(confirmation: Confirmation) -> Fields:
    """Only while min-replicas-to-acknowledge is set."""
    short = "refusing" if confirmation.refuses else "degraded"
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
            if r.state is State.ONLINE
        ]
        return array([bulk(b"master"), integer(replication.offset()), array(online)])
    host, port = address
    state = replication.follower.state
    offset = replication.offset() if replication.link_up else -1
    return array(
        [bulk(b"slave"), bulk(host.encode()), integer(port), bulk(state.value.encode()), integer(offset)]
    )
