"""Loads the append-only file into a node, and lists its INFO fields."""

from node.app.services import Services
from node.config import table as directives
from node.observe.info import Derived, Fields, If, Of, Provider, Sources, only_if
from node.persistence.aof.errors import AofError
from node.persistence.aof.positions import ShardPosition
from node.persistence.aof.replay import Replay, load_directory, load_directory_now
from node.persistence.aof.service import Aof

_FREEING_S = 0.02  # after each block of the file


def new_replay(services: Services, *, at_once: bool = False, expires: bool = False) -> Replay:
    """Creates a Replay that loads the files of an AOF into the node."""
    client = services.new_client(0)
    client.from_primary = client.is_loader = True

    def progress(read_bytes: int) -> None:
        services.lazyfree.work(_FREEING_S)  # hours pass in seconds here, so the cron's share is too small
        services.loading.progress(read_bytes)

    return Replay(
        services.context,
        client=client,
        dispatch=services.dispatcher,
        progress=(lambda _read_bytes: None) if at_once else progress,
        take_aux_data=services.take_aux_data,
        losses=services.search.losses_of,
        accesses=services.accesses,
        at_once=at_once,
        skip_modules=services.config[directives.RDB_SKIP_MODULE_VALUES],
        panics=services.config[directives.PROPAGATION_ERROR_BEHAVIOR] == "panic",
        relaxed=services.config[directives.RDB_VERSION_CHECK] == "relaxed",
        expires=expires,
    )


async def load_aof(services: Services) -> Replay | None:
    """Loads the data set from the AOF; None if there is no AOF. Raises AofError."""
    cut = services.config[directives.AOF_LOAD_TRUNCATED]
    replay = new_replay(services)
    found = await load_directory(services.aof.directory, services.loading, replay, cut_torn_tail=cut)
    if services.cluster is not None:
        services.aof.writer.last_position = ShardPosition.parse(replay.last_position)
        if replay.has_gap:
            services.cluster.order(lambda core, now_ms: core.forget_whole(now_ms))
            services.aof.scheduled = True  # until a rewrite, later positions would not count either
    services.replication.choose_expiry()
    if found:
        services.log.notice(f"DB loaded from append only file: {services.loading.elapsed_s:.3f} seconds")
    return replay if found else None


def reload_aof(services: Services, expires: bool = False) -> None:
    """DEBUG LOADAOF: replaces the data set with the AOF's contents, without propagating any change.

    Raises AofError if the files do not hold all the data yet. If they cannot be loaded, the process exits:
    the data in memory is then incomplete, and must not be saved.
    """
    aof, log = services.aof, services.log
    aof.write_all()
    aof.hold_files()
    sinks = services.propagation.sinks.copy()
    services.propagation.sinks.clear()  # a replayed slot import would be propagated again
    try:
        for database in services.databases:
            database.clear()
        services.scripting.take([])
        services.search.take_records([], log)
        if services.commit is not None:
            services.commit.table.clear()
        cut = services.config[directives.AOF_LOAD_TRUNCATED]
        replay = new_replay(services, at_once=True, expires=expires)
        load_directory_now(aof.directory, replay, cut_torn_tail=cut)
    except AofError as error:
        log.die(str(error))
    finally:
        services.propagation.sinks[:] = sinks
    services.replication.choose_expiry()
    services.watches.all_replaced()
    log.warning("Append Only File loaded by DEBUG LOADAOF")


def aof_is_on(aof: Aof) -> Derived:
    return Derived(lambda _state: aof.is_on, Of(aof, "state"))


def aof_fields(aof: Aof) -> Sources:
    """Fields of INFO persistence."""
    rewrites, writer = aof.rewrites, aof.writer

    return {
        "aof_enabled": aof_is_on(aof),
        "aof_rewrite_in_progress": Of(aof, "rewriting"),
        "aof_rewrite_scheduled": Of(aof, "is_rewrite_pending"),
        "aof_last_rewrite_time_sec": Of(rewrites, "last_s"),
        "aof_current_rewrite_time_sec": If(Of(rewrites, "started_s"), Of(rewrites, "current_s"), -1),
        "aof_last_bgrewrite_status": If(Of(rewrites, "last_ok"), "ok", "err"),
        "aof_rewrites": Of(rewrites, "count"),
        "aof_rewrites_consecutive_failures": Of(aof.back_off, "failures"),
        "aof_last_write_status": If(Of(writer, "error"), "err", "ok"),
        "aof_last_cow_size": Of(rewrites, "last_peak_bytes"),
    }


def running_aof_fields(aof: Aof) -> Provider:
    """Fields of INFO persistence that appear only while the AOF is on."""
    return only_if(lambda: _running_fields(aof), aof_is_on(aof))


def _running_fields(aof: Aof) -> Fields:
    writer = aof.writer
    return [
        ("aof_current_size", writer.size_bytes),
        ("aof_base_size", aof.base_bytes),
        ("aof_pending_rewrite", aof.is_rewrite_pending),
        ("aof_buffer_length", writer.buffer_bytes),
        ("aof_pending_bio_fsync", writer.syncing),
        *([("aof_last_write_error", writer.error)] if writer.error else []),
        ("aof_delayed_fsync", writer.delayed_fsync),
    ]
