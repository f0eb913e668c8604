"""HOTKEYS: see node.observe.hot_keys."""

from collections.abc import Iterator

from gossip.slots import SLOT_COUNT, SlotSet
from node.base.errors import CommandError
from node.client.client import Client
from node.commands.cluster_access import ClusterAccess
from node.config.kinds import INT_MAX
from node.observe.hot_keys import HotKeys, HotKeysOptions, HotKeysResults
from node.registry.args import SYNTAX, within
from node.registry.help import help_reply
from node.registry.spec import ADMIN, LOADING, NOSCRIPT, STALE, Route, command, container
from node.resp.encode import OK, array, bulk
from node.resp.encode import integer as number

KEYS_MAX = 64
DURATION_MAX_S = 1_000_000
_FLAGS = ADMIN | NOSCRIPT
_SPECIAL = "request_policy:special"
_METRICS = (b"CPU", b"NET")

_ACTIVE = b"ERR hotkey tracking session already in progress"
_NO_METRICS = b"ERR METRICS parameter is required"
_METRICS_RANGE = b"ERR METRICS count must be > 0 and <= 2"
_METRICS_COUNT = b"ERR METRICS count does not match number of metric types provided"
_WRONG_METRICS = b"ERR METRICS no valid metrics passed. Supported: CPU|NET"
_COUNT_RANGE = b"ERR COUNT must be between 1 and 64"
_DURATION_RANGE = b"ERR DURATION must be between 1 and 1000000"
_SAMPLE_RANGE = b"ERR SAMPLE ratio must be positive"
_SLOTS_RANGE = b"ERR SLOTS count must be between 1 and 16384"
_WRONG_SLOT = b"ERR Invalid or out of range slot"

container(b"HOTKEYS", group="server", since="8.6.0", summary="A container for commands that track hot keys.")


@command(
    b"HOTKEYS|START", arity=-2, group="server", since="8.6.0", flags=_FLAGS, complexity="O(1)",
    tips=(_SPECIAL,), needs=(HotKeys, ClusterAccess), route=Route.ONE_NODE,
)  # fmt: skip
def start(hot_keys: HotKeys, access: ClusterAccess, _client: Client, argv: list[bytes]) -> bytes:
    """Starts tracking which keys cost most."""
    if hot_keys.is_active:
        raise CommandError(_ACTIVE)
    hot_keys.start(_wanted(access, argv))
    return OK


def _wanted(access: ClusterAccess, argv: list[bytes]) -> HotKeysOptions:
    """Parses the options of HOTKEYS START.

    METRICS is the first option, and the others may come in any order. Raises CommandError.
    """
    if len(argv) < 4 or argv[2].upper() != b"METRICS":
        raise CommandError(_NO_METRICS)
    metrics, position = _metrics(argv)
    wanted = HotKeysOptions(b"CPU" in metrics, b"NET" in metrics)
    while position < len(argv):
        option, value = argv[position].upper(), argv[position + 1] if position + 1 < len(argv) else None
        if value is None:
            raise CommandError(SYNTAX)
        position += 2
        if option == b"COUNT":
            wanted = wanted._replace(most=within(value, 1, KEYS_MAX, _COUNT_RANGE))
        elif option == b"DURATION":
            duration_s = within(value, 1, DURATION_MAX_S, _DURATION_RANGE)
            wanted = wanted._replace(duration_ms=duration_s * 1000)
        elif option == b"SAMPLE":
            wanted = wanted._replace(sample_ratio=within(value, 1, INT_MAX, _SAMPLE_RANGE))
        elif option == b"SLOTS":
            if wanted.slots is not None:
                raise CommandError(b"ERR SLOTS parameter already specified")
            slots = _slots(access, value, argv[position:])
            position += len(slots)
            wanted = wanted._replace(slots=slots)
        else:
            raise CommandError(SYNTAX)
    return wanted


def _metrics(argv: list[bytes]) -> tuple[set[bytes], int]:
    """The requested metrics, and the index of the argument after them. Unknown names are ignored, so that
    clients can ask for metrics that only newer servers have.
    """
    end = 4 + within(argv[3], 1, len(_METRICS), _METRICS_RANGE)
    if len(argv) < end:
        raise CommandError(_METRICS_COUNT)
    found = [name for name in map(bytes.upper, argv[4:end]) if name in _METRICS]
    if not found:
        raise CommandError(_WRONG_METRICS)
    if len(found) > len(set(found)):
        raise CommandError(b"ERR METRICS %b defined more than once!" % found[0])
    return set(found), end


def _slots(access: ClusterAccess, count_text: bytes, args: list[bytes]) -> SlotSet:
    """The slots of the SLOTS option; all must belong to this shard. Raises CommandError."""
    if access.installed is None:
        raise CommandError(b"ERR SLOTS parameter cannot be used in non-cluster mode")
    count = within(count_text, 1, SLOT_COUNT, _SLOTS_RANGE)
    if len(args) < count:
        raise CommandError(b"ERR not enough slot numbers provided")
    ours = _own_slots(access)
    found: set[int] = set()
    for arg in args[:count]:
        slot = within(arg, 0, SLOT_COUNT - 1, _WRONG_SLOT)
        if slot not in ours:
            raise CommandError(b"ERR slot %d not handled by this node" % slot)
        if slot in found:
            raise CommandError(b"ERR duplicate slot number")
        found.add(slot)
    return SlotSet(found)


def _own_slots(access: ClusterAccess) -> SlotSet:
    if access.installed is None:
        return SlotSet.all()
    mine = access.installed.core.state.my_primary
    return SlotSet() if mine is None else mine.slots


@command(
    b"HOTKEYS|STOP", arity=2, group="server", since="8.6.0", flags=_FLAGS, complexity="O(1)",
    tips=(_SPECIAL,), needs=HotKeys, route=Route.ONE_NODE,
)  # fmt: skip
def stop(hot_keys: HotKeys, client: Client, _argv: list[bytes]) -> bytes:
    """Ends the tracking of hot keys, and keeps what was found."""
    if not hot_keys.is_active:
        return client.reply.optional(None)
    hot_keys.stop()
    return OK


@command(
    b"HOTKEYS|RESET", arity=2, group="server", since="8.6.0", flags=_FLAGS, complexity="O(1)",
    tips=(_SPECIAL,), needs=HotKeys, route=Route.ONE_NODE,
)  # fmt: skip
def reset(hot_keys: HotKeys, _client: Client, _argv: list[bytes]) -> bytes:
    """Forgets which keys were hot."""
    if hot_keys.is_active:
        raise CommandError(b"ERR hotkey tracking session in progress, stop tracking first")
    hot_keys.forget()
    return OK


@command(
    b"HOTKEYS|GET", arity=2, group="server", since="8.6.0", flags=_FLAGS,
    complexity="O(N), N: keys returned",
    tips=("nondeterministic_output", _SPECIAL, "response_policy:special"), needs=(HotKeys, ClusterAccess),
    route=Route.ONE_NODE,
)  # fmt: skip
def get(hot_keys: HotKeys, access: ClusterAccess, client: Client, _argv: list[bytes]) -> bytes:
    """Returns the keys that cost most during tracking, and the totals of all calls."""
    tracked = hot_keys.last
    if tracked is None:
        return client.reply.optional(None)
    wanted, costs = tracked.wanted, tracked.costs
    slots = _own_slots(access) if wanted.slots is None else wanted.slots
    fields = [
        (b"tracking-active", number(hot_keys.is_active)),
        (b"sample-ratio", number(wanted.sample_ratio)),
        (b"selected-slots", array([_range(first, last) for first, last in slots.ranges()])),
        *_totals(tracked),
        (b"collection-start-time-unix-ms", number(tracked.since_unix_ms)),
        (b"collection-duration-ms", number(hot_keys.elapsed_ms(tracked))),
    ]
    if costs.by_time is not None:
        user_ms, system_ms = tracked.cpu_ms()
        fields.append((b"total-cpu-time-user-ms", number(user_ms)))
        fields.append((b"total-cpu-time-sys-ms", number(system_ms)))
    if costs.by_bytes is not None:
        fields.append((b"total-net-bytes", number(costs.tracked_bytes)))
    if costs.by_time is not None:
        heaviest = costs.by_time.first(wanted.most)
        fields.append((b"by-cpu-time-us", _keys([(key, _us(time_ns)) for key, time_ns in heaviest])))
    if costs.by_bytes is not None:
        fields.append((b"by-net-bytes", _keys(costs.by_bytes.first(wanted.most))))
    return array([client.reply.map([(bulk(name), value) for name, value in fields])])


def _range(first: int, last: int) -> bytes:
    return array([number(first)] if first == last else [number(first), number(last)])


def _totals(tracked: HotKeysResults) -> Iterator[tuple[bytes, bytes]]:
    """The totals for all calls, for calls in the selected slots, and for the sampled calls among those."""
    costs, has_slots = tracked.costs, tracked.wanted.slots is not None
    has_samples = has_slots and tracked.wanted.sample_ratio > 1
    if has_samples:
        yield b"sampled-commands-selected-slots-us", number(_us(costs.sampled_ns))
    if has_slots:
        yield b"all-commands-selected-slots-us", number(_us(costs.selected_ns))
    yield b"all-commands-all-slots-us", number(_us(costs.all_ns))
    if has_samples:
        yield b"net-bytes-sampled-commands-selected-slots", number(costs.sampled_bytes)
    if has_slots:
        yield b"net-bytes-all-commands-selected-slots", number(costs.selected_bytes)
    yield b"net-bytes-all-commands-all-slots", number(costs.all_bytes)


def _us(time_ns: int) -> int:
    """Rounds up, so that a key with any cost is never reported as 0."""
    return -(-time_ns // 1000)


def _keys(costs: list[tuple[bytes, int]]) -> bytes:
    return array([part for key, cost in costs for part in (bulk(key), number(cost))])


@command(
    b"HOTKEYS|HELP", arity=2, group="server", since="8.6.1", flags=LOADING | STALE, complexity="O(1)",
    route=Route.ANYWHERE,
)  # fmt: skip
def help_(_client: Client, _argv: list[bytes]) -> bytes:
    """Returns helpful text about the subcommands."""
    return help_reply(
        "HOTKEYS",
        (
            "START METRICS <number> [CPU] [NET] [COUNT <keys>] [DURATION <seconds>] [SAMPLE <ratio>]",
            "        [SLOTS <number> <slot> [<slot> ...]]",
            "    Start tracking which keys use the most CPU time (CPU) or network traffic (NET).",
            "    * COUNT: how many keys to report for each metric (default: 10).",
            "    * DURATION: stop automatically after <seconds>.",
            "    * SAMPLE: sample one in <ratio> commands (default: 1).",
            "    * SLOTS: track only these slots (default: all).",
            "STOP",
            "    Stop tracking, and keep the results.",
            "GET",
            "    Return the results so far.",
            "RESET",
            "    Discard the results.",
        ),
    )
