"""SAVE, BGSAVE and LASTSAVE."""

from node.base.errors import CommandError
from node.client.client import Client
from node.persistence.aof.service import SNAPSHOT_KIND as AOF_KIND
from node.persistence.saving import SaveError, SnapshotSaver
from node.persistence.snapshot import Snapshots
from node.registry.args import SYNTAX
from node.registry.spec import (
    ADMIN,
    FAST,
    LOADING,
    NO_ASYNC_LOADING,
    NO_MULTI,
    NOSCRIPT,
    STALE,
    Route,
    Trait,
    command,
)
from node.resp.encode import OK, integer, simple

_IN_PROGRESS = b"ERR Background save already in progress"
_ANOTHER_SNAPSHOT = (  # Redis's text, which clients match
    b"ERR Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE SCHEDULE in order to "
    b"schedule a BGSAVE whenever possible."
)


@command(
    b"SAVE", arity=1, group="server", since="1.0.0", flags=ADMIN | NOSCRIPT | NO_ASYNC_LOADING | NO_MULTI,
    complexity="O(N), N: keys", needs=SnapshotSaver, route=Route.SESSION,
)  # fmt: skip
def save(saving: SnapshotSaver, _client: Client, _argv: list[bytes]) -> bytes:
    """Saves the data set to disk, blocking all clients."""
    try:
        saving.save_now()
    except SaveError as error:
        raise CommandError(f"ERR {error}".encode()) from None
    return OK


@command(
    b"BGSAVE", arity=-1, group="server", since="1.0.0", flags=ADMIN | NOSCRIPT | NO_ASYNC_LOADING,
    complexity="O(1)", needs=(SnapshotSaver, Snapshots), route=Route.SESSION,
)  # fmt: skip
def bgsave(saving: SnapshotSaver, snapshots: Snapshots, client: Client, argv: list[bytes]) -> bytes:
    """Saves the data set to disk in the background."""
    operation = argv[1].upper() if len(argv) == 2 else b""
    if len(argv) > 1 and operation not in (b"SCHEDULE", b"CANCEL"):
        raise CommandError(SYNTAX)
    if operation == b"CANCEL":
        return _cancel(saving)
    schedule = operation == b"SCHEDULE"
    if saving.is_writing_file:
        raise CommandError(_IN_PROGRESS)
    in_unit = client.in_unit  # half of a transaction must not be saved
    if snapshots.is_busy or in_unit:
        if snapshots.kind == AOF_KIND and not schedule and not in_unit:
            raise CommandError(_ANOTHER_SNAPSHOT)
        saving.scheduled = True
        return simple(b"Background saving scheduled")
    try:
        saving.save_in_background()
    except SaveError as error:
        raise CommandError(f"ERR {error}".encode()) from None
    return simple(b"Background saving started")


def _cancel(saving: SnapshotSaver) -> bytes:
    if saving.is_writing_file:
        saving.cancel("user request")
        return simple(b"Background saving cancelled")
    if saving.scheduled:
        saving.scheduled = False
        return simple(b"Scheduled background saving cancelled")
    raise CommandError(b"ERR Background saving is currently not in progress or scheduled")


@command(
    b"LASTSAVE", arity=1, group="server", since="1.0.0", flags=LOADING | STALE | FAST,
    categories=("admin", "dangerous"), complexity="O(1)", tips=("nondeterministic_output",),
    needs=SnapshotSaver,
    route=Route.SESSION, traits=Trait.QUIET,
)  # fmt: skip
def lastsave(saving: SnapshotSaver, _client: Client, _argv: list[bytes]) -> bytes:
    """Returns the Unix time of the last successful save, in seconds."""
    return integer(saving.last_save_s)
