"""Client-side caching: clients cache what they have read and are notified when it becomes stale.

When a tracking client reads a key, in any database, its id is recorded with the key. The next change to the
key (by a command, expiry, eviction or a slot moving away) notifies all recorded clients, once. They drop the
key, and are recorded again when they next read it. So a key costs memory while clients cache it. At most
`tracking-table-max-keys` keys are recorded; beyond that, random keys are invalidated as if they had changed.
Only client ids are stored with a key, and the id of a disconnected client is skipped when the key changes.
The data plane records its own reads and changes for these clients (`node.dispatch.invalidation`); commands
that run in Python come here.

A broadcasting client is not recorded with any key. It registers prefixes and is notified of all keys changed
under them, batched per reactor turn. Prefixes are looked up by length, so a change costs no more with ten
thousand prefixes than with one.

If the client's own command caused a message, the message follows that command's reply
(`node.client.pushes`). In RESP3 it is a push. A RESP2 client redirects it to another connection (REDIRECT).
If that connection is subscribed to anything, it receives the message as if published on
`__redis__:invalidate`. A null means that all keys have changed: a database was flushed or swapped, or another
data set was loaded.

While no client tracks, changes are not watched for this purpose and no session's reads are recorded.

Deliberate differences from Redis: NOLOOP hides changes made by the client's own commands, but not keys that
expired, were evicted or were dropped from the table while its command ran. SWAPDB empties caches. When a slot
moves away, its tracked keys are invalidated even if they did not exist (a client may cache that too).

Source: https://redis.io/docs/manual/client-side-caching/, https://redis.io/commands/client-tracking/
"""

from __future__ import annotations

import random
import time
from collections.abc import Callable
from itertools import pairwise

from node.base.clock import Clock
from node.base.errors import CommandError
from node.base.timers import Timers
from node.client.pushes import Pushes
from node.client.registry import Clients
from node.dispatch.invalidation import Invalidation
from node.config import table as directives
from node.config.config import Config
from node.engine.crc16 import key_slot
from node.keyspace.changes import Change
from node.observe.info import Of, Size, Sources
from node.registry.registry import Command
from node.client.session import Session
from node.client.tracked import Tracked

_FORGET_KEYS = 128  # per batch, when many must be dropped
_SLICE_S = 0.001

Watcher = Callable[[list[Change]], None]


class Tracking:
    """All tracking clients of a node. `watchers` is the list from server/propagation.py and `before_flush`
    the reactor's; we register in them only when a client needs it.
    """

    def __init__(
        self,
        config: Config,
        clock: Clock,
        clients: Clients,
        timers: Timers,
        pushes: Pushes,
        watchers: list[Watcher],
        before_flush: list[Callable[[], None]],
    ) -> None:
        self._clock = clock
        self._clients = clients
        self._timers = timers
        self._watchers = watchers
        self._before_flush = before_flush
        self._rng = random.Random()
        self.invalidation = Invalidation(pushes, clients.sessions)
        # Always the same object: the data plane recognises it in `watchers` by identity.
        self.noticed = self.invalidation.noticed
        self._keys = self.invalidation.keys
        self._to_check: list[bytes] = []  # keys whose slots still need checking
        self._is_ours: Callable[[int], bool] = lambda _slot: True
        self._is_shrinking = False
        clients.on_removed.append(self.disable)
        config.on_change(directives.TRACKING_TABLE_MAX_KEYS, self._follow_limit)
        self.invalidation.keys_max = config[directives.TRACKING_TABLE_MAX_KEYS]
        self.invalidation.on_too_many = self._shrink

    # Turning tracking on and off

    def enable(self, session: Session, wanted: Tracked) -> None:
        """CLIENT TRACKING ON with the options in `wanted`; its prefixes are added to the existing ones.

        Raises CommandError if the options conflict with each other or with the current ones.
        """
        before = session.tracked
        _check_options(before, wanted)
        if wanted.broadcasts:
            there = before.prefixes if before is not None else []
            _check_prefixes(there, wanted.prefixes)
            new = wanted.prefixes or [b""]
            self.invalidation.hear(session, new)
            if self._broadcast not in self._before_flush:
                self._before_flush.append(self._broadcast)
            wanted.prefixes = sorted({*there, *new})
        if before is not None:
            wanted.caching = before.caching
        else:
            if not self.invalidation.sessions:
                self._watchers.append(self.noticed)
            self.invalidation.sessions[session.id] = session
        session.tracked = wanted
        session.update_guard()

    def disable(self, session: Session) -> None:
        """CLIENT TRACKING OFF, RESET; also safe for a session that does not track or has closed."""
        tracked, session.tracked = session.tracked, None
        if tracked is None:
            return
        session.update_guard()
        del self.invalidation.sessions[session.id]
        if tracked.prefixes:
            self.invalidation.ignore(session, tracked.prefixes)
        if not self.invalidation.sessions:
            self._watchers.remove(self.noticed)
            self._keys.clear()
            self._to_check.clear()

    def _broadcast(self) -> None:
        try:
            self.invalidation.broadcast()
        except Exception as failed:  # noqa: BLE001  a client drops its cache when it loses the connection
            self._clients.abort(failed, self.invalidation.sessions.values())

    # Recording reads

    def end_of_command(self, session: Session) -> None:
        """CLIENT CACHING lasts one command or transaction; this runs after each command on the full path."""
        tracked, command, blocked = session.tracked, session.last_command, session.blocked
        if tracked is None or session.queue is not None or (blocked is not None and blocked.retry):
            return
        if command is not None and command.name.startswith(b"CLIENT|"):
            return
        tracked.caching = False
        session.update_guard()

    def read(self, session: Session, command: Command, argv: list[bytes]) -> None:
        """Records the keys that a tracking client's command has read, whether it ran on its own, in a
        transaction or in a script.
        """
        tracked = session.tracked
        if not command.reads_keys or tracked is None or not tracked.notes_reads:
            return
        if command.has_one_key:
            self._keys.add(argv[1], session.id)
        else:
            try:
                positions = command.keys_of(argv)
            except ValueError:
                return  # the request was refused
            for position, _ in positions:
                self._keys.add(argv[position], session.id)
        if self.invalidation.has_too_many():
            self._shrink()

    def _follow_limit(self, max_keys: int) -> None:
        self.invalidation.keys_max = max_keys
        self._shrink()

    def _shrink(self) -> None:
        """Drops keys until the table is within its limit: one batch now, the rest in later turns."""
        for _ in range(_FORGET_KEYS):
            if not self.invalidation.has_too_many():
                return
            self.invalidation.forget(self._keys.random(self._rng))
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
        was_idle = not self._to_check
        self._to_check = self._keys.names()
        if was_idle and self._to_check:
            self._check_slots()

    def _check_slots(self) -> None:
        end_s = time.monotonic() + _SLICE_S
        keys, is_ours = self._to_check, self._is_ours
        while keys and time.monotonic() < end_s:
            for _ in range(min(_FORGET_KEYS, len(keys))):
                key = keys.pop()
                if not is_ours(key_slot(key)):
                    self.invalidation.forget(key)
        if keys:
            self._later(self._check_slots)

    # INFO

    def info_clients(self) -> Sources:
        """Fields of INFO clients."""
        return {"tracking_clients": Size(self.invalidation.sessions)}

    def info_stats(self) -> Sources:
        """Fields of INFO stats."""
        return {
            "tracking_total_keys": Size(self._keys),
            "tracking_total_items": Of(self._keys, "item_count"),
            "tracking_total_prefixes": Size(self.invalidation.audiences),
        }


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
