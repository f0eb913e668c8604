"""The messages between the two ends of a migration: Valkey 9's CLUSTER SYNCSLOTS, and our extensions.

    source → target                                         target → source
    CLUSTER SYNCSLOTS ESTABLISH SOURCE <id> NAME <name>
            SLOTSRANGE <a> <b> …                            +OK, or an error; from here on no replies
    … ACK                                                   … CAPA shoal-1 (ours)
    … CAPA shoal-1 (ours)                                   … ACK, each second
    SET, RPUSH, … : the snapshot
    … SNAPSHOT-EOF                                          … REQUEST-PAUSE
    SET, DEL, … : what changes
    … PAUSED                                                … REQUEST-FAILOVER
    … FAILOVER-GRANTED                                      takes over, and tells the cluster

Each message is an array of bulk strings; the target sends its own in place of replies. Valkey's protocol has
CAPA but defines no capability yet. It ignores unknown capabilities, and the extra arguments that we add to
some subcommands. An end that has received `shoal-1` from the other may use

    … ACK <n>                       a probe, which the target echoes when it has applied all before it;
                                    <n> is the size of the changes so far
    … PAUSED <round>                and REQUEST-FAILOVER <round>: which pause is meant
    … FAILOVER-GRANTED <round> <ms> <epoch>
                                    valid only for <ms> after the request, and only with a config epoch
                                    above <epoch>; otherwise the target sends
    … DECLINED <round>              it has not taken over, and will not on this grant
    … RESUMED <round>               the source has abandoned the pause; another will follow

In the snapshot for a Shoal target, which passes it on to its replicas:

    … CAPA shoal-template <names>   the field names that later hashes share (`node.engine.core.templates`)

Between shards with records (`gossip.durable.moves`), in Redis's protocol too:

    … CAPA shoal-record             from the target, before it asks for the slots
    … RECORDED-GRANT <number> <epoch>
                                    from the source: the records decide on the grant that follows

The target's replicas get ESTABLISH before the data (SOURCE is included, but has no meaning for them), and
`… FINISH STATE success|failed NAME <name> [MESSAGE <text>]` after it.

Source: src/cluster_migrateslots.c of Valkey 9 (generateSyncSlotsEstablishCommand, sendSyncSlotsMessage,
propagateSyncSlotsFinish, clusterCommandSyncSlots…).
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from gossip.records import Grant
from gossip.slots import SLOT_COUNT, SlotSet
from node.base.errors import CommandError
from node.base.integers import parse_integer
from node.registry.args import SYNTAX
from node.resp.encode import bulk, command
from node.slot_migration.job import MigrationJob

CAPABILITY = b"shoal-1"
HAS_RECORD = b"shoal-record"
TEMPLATE = b"shoal-template"
NAME_BYTES = 40
_PREFIX = [b"CLUSTER", b"SYNCSLOTS"]


def message(*args: bytes) -> bytes:
    """A SYNCSLOTS message, encoded."""
    return command([*_PREFIX, *args])


def template_hint() -> bytes:
    """The encoded message that announces a template, without its names."""
    return message(b"CAPA", TEMPLATE, b"").removesuffix(bulk(b""))


def is_template_hint(args: list[bytes]) -> bool:
    return args[2:-1] == [b"CAPA", TEMPLATE]


def establish_args(job: MigrationJob) -> list[bytes]:
    """The command that starts an import."""
    source = job.source.encode()
    return [*_PREFIX, b"ESTABLISH", b"SOURCE", source, b"NAME", job.name, b"SLOTSRANGE", *_bounds(job.slots)]


def leaving_args(slots: SlotSet) -> list[bytes]:
    """Builds the LEAVING message: see `node.slot_migration.exported_slots`."""
    return [*_PREFIX, b"LEAVING", *_bounds(slots)]


def _bounds(slots: SlotSet) -> list[bytes]:
    return [b"%d" % bound for pair in slots.ranges() for bound in pair]


def finish_args(job: MigrationJob, *, success: bool) -> list[bytes]:
    """The command that tells replicas how an import ended."""
    args = [*_PREFIX, b"FINISH", b"STATE", b"success" if success else b"failed", b"NAME", job.name]
    return [*args, b"MESSAGE", job.message.encode()] if job.message else args


def slot_argument(text: bytes) -> int:
    """Parses a slot number. Raises CommandError."""
    slot = parse_integer(text)
    if slot is None or not 0 <= slot < SLOT_COUNT:
        raise CommandError(b"ERR Invalid or out of range slot")
    return slot


def read_ranges(args: Sequence[bytes], start: int, check: Callable[[int], None]) -> tuple[SlotSet, int]:
    """Parses slot ranges up to the first non-numeric argument; also returns that argument's index. `check` is
    called for each slot.

    Raises CommandError.
    """
    ranges: list[tuple[int, int]] = []
    at = start
    while at < len(args) and parse_integer(args[at]) is not None:
        first = slot_argument(args[at])
        if at + 1 >= len(args):
            raise CommandError(b"ERR No end slot for final slot range")
        last = slot_argument(args[at + 1])
        if first > last:
            raise CommandError(
                b"ERR Start slot number %d is greater than end slot number %d." % (first, last)
            )
        for slot in range(first, last + 1):
            check(slot)
        for before in ranges:
            if before[1] >= first and before[0] <= last:
                raise CommandError(
                    b"ERR Slot range %d-%d overlaps with previous range %d-%d." % (first, last, *before)
                )
        ranges.append((first, last))
        at += 2
    if not ranges:
        raise CommandError(b"ERR No slot ranges specified")
    return SlotSet.from_ranges(ranges), at


def read_grant(args: Sequence[bytes]) -> Grant | None:
    """Parses the arguments of RECORDED-GRANT; None if they are invalid."""
    numbers = [number for number in map(parse_integer, args) if number is not None and number >= 0]
    return Grant(*numbers) if len(numbers) == len(args) == 2 else None


class Establish(NamedTuple):
    """The arguments of ESTABLISH."""

    source: str
    name: bytes
    slots: SlotSet


def read_establish(args: Sequence[bytes], check: Callable[[int], None]) -> Establish:
    """Parses the arguments of ESTABLISH. Raises CommandError."""
    source = name = None
    slots = None
    at = 3
    while at < len(args):
        option = args[at].upper()
        if option == b"SLOTSRANGE" and slots is None:
            slots, at = read_ranges(args, at + 1, check)
            continue
        if at + 1 >= len(args) or len(args[at + 1]) != NAME_BYTES:
            raise CommandError(SYNTAX)
        if option == b"SOURCE" and source is None:
            source = args[at + 1].decode("latin-1")
        elif option == b"NAME" and name is None:
            name = args[at + 1]
        else:
            raise CommandError(SYNTAX)
        at += 2
    if source is None or name is None or slots is None:
        raise CommandError(SYNTAX)
    return Establish(source, name, slots)


class TaskStatus(NamedTuple):
    """A migration's state, as a Redis 8 primary reports it to its replicas."""

    name: bytes
    source: str
    imports: bool
    state: str
    slots: SlotSet


def read_task(text: bytes) -> TaskStatus:
    """Parses `name:source:target:import|migrate:state:0-5 7 …`. Raises CommandError."""
    name, *fields = text.decode("latin-1").split(":")
    try:
        source, _, operation, state, ranges = fields[:5]
        bounds = (arg.partition("-") for arg in ranges.split())
        slots = SlotSet.from_ranges((int(first), int(last or first)) for first, _, last in bounds)
    except ValueError:
        raise CommandError(b"ERR Failed to handle master task: %b" % text) from None
    return TaskStatus(name.encode("latin-1"), source, operation == "import", state, slots)


class Finish(NamedTuple):
    """The arguments of FINISH."""

    success: bool
    name: bytes
    message: str


def read_finish(args: Sequence[bytes]) -> Finish:
    """Parses the arguments of FINISH. Raises CommandError."""
    given: dict[bytes, bytes] = {}
    for at in range(3, len(args), 2):
        option = args[at].upper()
        if option not in (b"STATE", b"NAME", b"MESSAGE") or option in given or at + 1 >= len(args):
            raise CommandError(SYNTAX)
        given[option] = args[at + 1]
    state, name = given.get(b"STATE", b"").lower(), given.get(b"NAME", b"")
    if state not in (b"success", b"failed") or len(name) != NAME_BYTES:
        raise CommandError(SYNTAX)
    return Finish(state == b"success", name, given.get(b"MESSAGE", b"").decode("utf-8", "replace"))
