"""Client-side caching: clients cache what they have read and are notified when it becomes stale.

When a tracking client reads a key, in any database, its id is recorded with the key. The next change to the
key (by a command, expiry, eviction or a slot moving away) notifies all recorded clients, once. They drop the
key, and are recorded again when they next read it. So a key costs memory while clients cache it. At most
`tracking-table-max-keys` keys are recorded; beyond that, random keys are invalidated as if they had changed.
Only client ids are stored with a key, and the id of a disconnected client is skipped when the key changes.
`node.dispatch.invalidation` records the reads and sends the messages.

A broadcasting client is not recorded with any key. It registers prefixes and is notified of all keys changed
under them, batched per turn. Prefixes are looked up by length, so a change costs no more with ten
thousand prefixes than with one.

If the client's own command caused a message, the message follows that command's reply. In RESP3 it is a push.
A RESP2 client redirects it to another connection (REDIRECT). If that connection is subscribed to anything, it
receives the message as if published on `__redis__:invalidate`. A null means that all keys have changed: a
database was flushed or swapped, or another data set was loaded.

While no client tracks, changes are not watched for this purpose and no client's reads are recorded.

Deliberate differences from Redis: NOLOOP hides changes made by the client's own commands, but not keys that
expired, were evicted or were dropped from the table while its command ran. SWAPDB empties caches. When a slot
begins to move away, its tracked keys are invalidated even if they did not exist (a client may cache that
too), and broadcasting clients get a null.

Source: https://redis.io/docs/manual/client-side-caching/, https://redis.io/commands/client-tracking/
"""

import random
import time
from collections.abc import Callable, Iterable
from itertools import pairwise

from node.base.clock import Clock
from node.base.errors import CommandError
from node.base.timers import Timers
from node.client.client import Client
from node.client.lines import is_application
from node.client.modes import Tracked
from node.client.registry import Clients
from node.config import table as directives
from node.config.config import Config
from node.dispatch.invalidation import Invalidation
from node.observe.info import Of, Size, Sources
from node.registry.args import SYNTAX, integer

NO_TARGET = b"ERR The client ID you want redirect to does not exist"
OWN_LINK = b"LINK"
"""A link that redirects to this gets pushes even in RESP2. Other servers send none, and refuse it."""

_FORGET_KEYS = 128  # per batch, when many must be dropped
_SLICE_S = 0.001


class Tracking:
    """All tracking clients of a node."""

    def __init__(self, config: Config, clock: Clock, clients: Clients, timers: Timers) -> None:
        self._clock = clock
        self._timers = timers
        self._rng = random.Random()
        self.invalidation = Invalidation()
        self._clients = clients
        self._keys = self.invalidation.keys
        self._cursor: int | None = None  # of the scan that checks the keys' slots
        self._is_ours: Callable[[int], bool] = lambda _slot: True
        self._replaced: set[int] = set()  # slots for the next scan
        self._checked: set[int] = set()  # and for this one
        self._is_check_due = self._is_shrinking = False
        self._targets: dict[Client, int] = {}  # the client ID that each link brings invalidations for
        clients.on_removed.extend((self.disable, self._end_redirection))
        config.on_change(directives.TRACKING_TABLE_MAX_KEYS, self._follow_limit)
        self.invalidation.keys_max = config[directives.TRACKING_TABLE_MAX_KEYS]
        self.invalidation.on_too_many = self._shrink

    # Turning tracking on and off

    def enable(self, client: Client, wanted: Tracked) -> None:
        """CLIENT TRACKING ON with the options in `wanted`; its prefixes are added to the existing ones.

        Raises CommandError if the options conflict with each other or with the current ones.
        """
        before = client.tracked
        _check_options(before, wanted)
        if wanted.broadcasts:
            there = before.prefixes if before is not None else []
            _check_prefixes(there, wanted.prefixes)
            new = wanted.prefixes or [b""]
            self.invalidation.hear(client, new)
            wanted.prefixes = sorted({*there, *new})
        if before is not None:
            wanted.caching = before.caching
        else:
            self.invalidation.clients.add(client)
        for known in (client.id, wanted.redirect_id or client.id):
            self.invalidation.introduce(self._clients.by_id.get(known, client))
        client.tracked = wanted

    def disable(self, client: Client) -> None:
        """CLIENT TRACKING OFF, RESET; also safe for a client that does not track or has closed."""
        if client.tracked is None:
            return
        self.invalidation.ignore(client, client.tracked.prefixes)
        self.invalidation.clients.remove(client)
        client.tracked = None
        if not self.invalidation.clients:
            self._keys.clear()

    # Invalidations that a client of a proxy port redirects here: see node.proxy.sessions.redirection

    def set_target(self, link: Client, target_id: int) -> bool:
        """Returns whether this node has that client."""
        target = self._clients.by_id.get(target_id)
        if target is None or target.is_link or not is_application(target):
            return False
        self._targets[link] = target_id
        return True

    def deliver(self, link: Client, keys: list[bytes]) -> bool:
        """Invalidates these keys, or all, at a link's target. Returns whether that is still there."""
        target = self._clients.by_id.get(self._targets.get(link, 0))
        if target is not None:
            self.invalidation.deliver(target, keys)
        return target is not None

    def _end_redirection(self, link: Client) -> None:
        if link in self._targets:
            self.deliver(link, [])
            del self._targets[link]

    # The size of the table

    def _follow_limit(self, max_keys: int) -> None:
        self.invalidation.keys_max = max_keys
        self._shrink()

    def _shrink(self) -> None:
        """Drops keys until the table is within its limit: one batch now, the rest in later turns."""
        for _ in range(_FORGET_KEYS):
            if not 0 < self.invalidation.keys_max < len(self._keys):
                return
            self.invalidation.forget_random(self._rng.getrandbits(64))
        if not self._is_shrinking:
            self._is_shrinking = True
            self._later(self._shrink_on)

    def _shrink_on(self) -> None:
        self._is_shrinking = False
        self._shrink()

    def _later(self, work: Callable[[], None]) -> None:
        self._timers.at(self._clock.update_steady() + 1, work)

    # Slots move

    @property
    def has_keys(self) -> bool:
        """Whether any key is tracked."""
        return len(self._keys) > 0

    def leave_slots(self, is_ours: Callable[[int], bool]) -> None:
        """Invalidates keys in slots that we do not own, whose changes we will not see; runs in slices."""
        self._is_ours = is_ours
        self._check_soon()

    def slots_replaced(self, slots: Iterable[int] | None) -> None:
        """Invalidates keys in slots that have come or gone at once. Whole databases are signalled apart."""
        if slots and self.has_keys:
            self._replaced.update(slots)
            self._check_soon()

    def invalidate_slots(self, slots: Iterable[int] | None) -> None:
        """Invalidates keys in slots that may change on another node, even if they return; None: all keys."""
        if not self.invalidation.clients:
            return
        if slots is None:
            self._later(self.invalidation.all_changed)
        else:
            self.slots_replaced(slots)
            if self.invalidation.count_prefixes():
                self._later(self.invalidation.invalidate_broadcasts)

    def demoted(self) -> None:
        self._later(self.invalidation.invalidate_proxied)

    def _check_soon(self) -> None:
        """A scan that is under way ends first: a long reshard would otherwise restart it for ever."""
        if not self._is_check_due and self._cursor is None:
            self._later(self._check_slots)
        self._is_check_due = True

    def _check_slots(self) -> None:
        if self._cursor is None:
            self._cursor, self._is_check_due = 0, False
            self._checked, self._replaced = self._replaced, set()
        end_s = time.monotonic() + _SLICE_S
        while self._cursor is not None and time.monotonic() < end_s:
            self._cursor = (
                self.invalidation.forget_in_slots(self._cursor, _FORGET_KEYS, self._is_stale) or None
            )
        if self._cursor is not None or self._is_check_due:
            self._later(self._check_slots)

    def _is_stale(self, slot: int) -> bool:
        return slot in self._checked or not self._is_ours(slot)

    # INFO

    def info_clients(self) -> Sources:
        """Fields of INFO clients."""
        return {"tracking_clients": Size(self.invalidation.clients)}

    def info_stats(self) -> Sources:
        """Fields of INFO stats."""
        return {
            "tracking_total_keys": Size(self._keys),
            "tracking_total_items": Of(self._keys, "item_count"),
            "tracking_total_prefixes": self.invalidation.count_prefixes,
        }


def parse_options(client: Client, clients: Clients, args: list[bytes]) -> Tracked:
    """The options of CLIENT TRACKING. Raises CommandError. A proxy port has yet to find the target."""
    wanted = Tracked()
    rest = iter(args)
    for arg in rest:
        option = arg.upper()
        if option == b"BCAST":
            wanted.broadcasts = True
        elif option == b"OPTIN":
            wanted.opts_in = True
        elif option == b"OPTOUT":
            wanted.opts_out = True
        elif option == b"NOLOOP":
            wanted.no_loop = True
        elif option not in (b"REDIRECT", b"PREFIX") or (value := next(rest, None)) is None:
            raise CommandError(SYNTAX)
        elif option == b"PREFIX":
            wanted.prefixes.append(value)
        elif wanted.redirect_id:
            raise CommandError(b"ERR A client can only redirect to a single other client")
        else:
            wanted.redirect_id = client.id if client.origin_id and value == OWN_LINK else integer(value)
            if wanted.redirect_id <= 0 or (client.proxy is None and wanted.redirect_id not in clients.by_id):
                raise CommandError(NO_TARGET)
    return wanted


def _check_options(before: Tracked | None, wanted: Tracked) -> None:
    """Raises CommandError."""
    if wanted.prefixes and not wanted.broadcasts:
        raise CommandError(b"ERR PREFIX option requires BCAST mode to be enabled")
    if before is not None and before.broadcasts != wanted.broadcasts:
        raise CommandError(
            b"ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then "
            b"re-enabling it with a different mode."
        )
    if wanted.broadcasts and (wanted.opts_in or wanted.opts_out):
        raise CommandError(b"ERR OPTIN and OPTOUT are not compatible with BCAST")
    if wanted.opts_in and wanted.opts_out:
        raise CommandError(b"ERR You can't specify both OPTIN mode and OPTOUT mode")
    if before is not None and ((wanted.opts_in and before.opts_out) or (wanted.opts_out and before.opts_in)):
        raise CommandError(
            b"ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then "
            b"re-enabling it with a different mode."
        )


def _check_prefixes(there: list[bytes], new: list[bytes]) -> None:
    """Raises CommandError if a key could match two of a client's prefixes.

    In sorted order, a prefix that overlaps with any other overlaps with its neighbour. Only the empty prefix,
    which a client gets when it names none, may overlap with existing ones.
    """
    if b"" in there and new:
        raise _overlap(new[0], b"an existing", b"")
    numbered = [(prefix, -1) for prefix in there] + [(prefix, at) for at, prefix in enumerate(new)]
    for (prefix, at), (longer, longer_at) in pairwise(sorted(numbered)):
        if not longer.startswith(prefix):
            continue
        if at < 0:
            raise _overlap(longer, b"an existing", prefix)
        if longer_at < 0:
            raise _overlap(prefix, b"an existing", longer)
        first, second = (prefix, longer) if at < longer_at else (longer, prefix)
        raise _overlap(first, b"another provided", second)


def _overlap(prefix: bytes, how: bytes, other: bytes) -> CommandError:
    return CommandError(
        b"ERR Prefix '%b' overlaps with %b prefix '%b'. Prefixes for a single client must not overlap."
        % (prefix, how, other)
    )
