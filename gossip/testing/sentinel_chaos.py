"""Random faults for sentinels and their servers, drawn from a seed, and complete runs with them (`play`)."""

from collections.abc import Callable
from random import Random

from gossip.testing.checkers import InvariantError
from gossip.testing.sentinels import NAME, Lines, Process, Server, Site, Watcher

QUIET_MS = 5_000
SETTLE_MS = 180_000
_LOOK_MS = 500
_CALM_DOWN_AFTER_MS = 5_000
_CALM_MS = 40_000
_TRACE_LINES = 80


def play(seed: int, chaos_ms: int = 20_000) -> Site:
    """Run one primary with replicas and sentinels through random faults; afterwards all must converge.

    Raises InvariantError, with the seed and the end of the trace as notes.
    """
    rng = Random(seed)
    sentinels = rng.choice((3, 3, 5))
    down_after_ms = rng.choice((1_500, 5_000))
    settings: Lines = [
        ("down-after-milliseconds", NAME, str(down_after_ms)),
        ("failover-timeout", NAME, str(rng.choice((5_000, 20_000)))),
        ("parallel-syncs", NAME, str(rng.choice((1, 2)))),
    ]
    site = Site(seed, rng.randint(2, 4), sentinels, settings, rng.choice((2, sentinels // 2 + 1)))
    try:
        site.advance(QUIET_MS)
        Chaos(site, rng, down_after_ms).run(chaos_ms)
        settle(site)
    except Exception as error:
        error.add_note("\n".join(list(site.trace)[-_TRACE_LINES:]))
        error.add_note(f"seed {seed}: again with gossip.testing.sentinel_chaos.play({seed}, {chaos_ms})")
        raise
    return site


def replace_primary(seed: int, *, pause: bool) -> int:
    """Kill or pause the primary of a healthy site; returns the milliseconds until all sentinels switch.

    Raises InvariantError if that takes too long, or if another failover follows.
    """
    rng = Random(seed)
    settings: Lines = [("down-after-milliseconds", NAME, str(_CALM_DOWN_AFTER_MS))]
    site = Site(seed, 3, rng.choice((3, 5)), settings, 2)
    site.advance(QUIET_MS + rng.randrange(2_000))
    began_ms, old = site.agenda.now_ms, site.servers[0]
    site.pause(old) if pause else site.kill(old)
    while any(each.core.state.masters[NAME].address == old.address for each in site.sentinels):
        if site.agenda.now_ms > began_ms + 2 * _CALM_DOWN_AFTER_MS:
            raise InvariantError(f"seed {seed}: no new primary\n" + "\n".join(site.trace))
        site.advance(1)
    took_ms = site.agenda.now_ms - began_ms
    site.advance(_CALM_MS)
    if len(site.leaders) != 1:
        raise InvariantError(f"seed {seed}: {len(site.leaders)} failovers\n" + "\n".join(site.trace))
    return took_ms


def settle(site: Site) -> None:
    """Ends all faults. Raises InvariantError if the site still does not settle."""
    site.heal()
    for process in (*site.servers, *site.sentinels):
        site.go_on(process)
        start_again(site, process)
    end_ms = site.agenda.now_ms + SETTLE_MS
    while (difference := site.unsettled()) is not None:
        if site.agenda.now_ms > end_ms:
            raise InvariantError(f"still not at rest {SETTLE_MS} ms after the last fault: {difference}")
        site.advance(_LOOK_MS)


def start_again(site: Site, process: Process, age: int = 0) -> None:
    """Restart a dead process: a server in its previous role, a sentinel with its file or an older one."""
    if process.life:
        return
    if isinstance(process, Server):
        site.start_server(process, process.follows)
    elif isinstance(process, Watcher):
        site.start_sentinel(process, age)


class Chaos:
    """Injects faults one after another, so that several overlap; each ends by itself, or with `settle`."""

    def __init__(self, site: Site, rng: Random, down_after_ms: int) -> None:
        self._site = site
        self._rng = rng
        self._scale_ms = down_after_ms
        # Only a minority may lose state, so a majority remembers each election; otherwise no rule can help.
        self._forgetful = rng.sample(site.sentinels, (len(site.sentinels) - 1) // 2)
        self._faults: tuple[Callable[[], None], ...] = (
            self._kill,
            self._kill,
            self._kill_primary,
            self._kill_primary,
            self._pause,
            self._pause,
            self._partition,
            self._order,
        )

    def run(self, for_ms: int) -> None:
        end_ms = self._site.agenda.now_ms + for_ms
        while self._site.agenda.now_ms < end_ms:
            self._rng.choice(self._faults)()
            self._site.advance(self._rng.randint(1, 2 * self._scale_ms))

    def _any(self) -> Process:
        return self._rng.choice((*self._site.servers, *self._site.sentinels))

    def _some_time_ms(self) -> int:
        return self._rng.randint(1, 4 * self._scale_ms)

    def _kill(self, process: Process | None = None) -> None:
        process = process or self._any()
        if not process.life:
            return
        site = self._site
        age = self._rng.choice((0, 1, 3, 100)) if process in self._forgetful else 0
        site.kill(process)
        site.agenda.after(self._some_time_ms(), lambda: start_again(site, process, age))

    def _kill_primary(self) -> None:
        primaries = [each for each in self._site.servers if each.life and each.follows is None]
        if primaries:
            self._kill(self._rng.choice(primaries))

    def _pause(self) -> None:
        process, site = self._any(), self._site
        if process.life and not process.paused:
            site.pause(process)
            site.agenda.after(self._some_time_ms(), lambda: site.go_on(process))

    def _partition(self) -> None:
        site = self._site
        numbers = [process.number for process in (*site.servers, *site.sentinels)]
        self._rng.shuffle(numbers)
        site.partition(frozenset(numbers[: self._rng.randint(1, len(numbers) // 2)]))
        site.agenda.after(self._some_time_ms(), site.heal)

    def _order(self) -> None:
        running = [each for each in self._site.sentinels if each.life and not each.paused]
        if running:
            self._site.order_failover(self._rng.choice(running))
