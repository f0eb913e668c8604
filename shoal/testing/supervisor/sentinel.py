"""A primary with replicas and sentinels."""

from ctl.core.execute.connect.fleet import Fleet
from ctl.errors import CtlError
from ctl.local.execute.prefork import OWN_SERVER
from ctl.sentinel.execute.convergence import wait_for_convergence
from ctl.sentinel.execute.failover import fail_over
from ctl.sentinel.execute.gather import SentinelConnections, ask_sentinel, watch_of
from ctl.sentinel.execute.local import SentinelSpec, create_watched
from ctl.sentinel.snapshot import SentinelSnapshot, SentinelView, primary_address
from shoal.testing.setups import HOST, PRIMARY_NAME, TIMEOUT_S
from shoal.testing.supervisor.rig import Rig, ignore

DOWN_AFTER_MS = 2000
FAILOVER_TIMEOUT_MS = 5000
GLANCE_S = 1.0
"""How long each look waits for the answers while a process is paused."""
_SETTINGS = (
    "ip", "port", "flags", "config-epoch", "quorum", "down-after-milliseconds", "failover-timeout",
    "parallel-syncs", "num-slaves", "num-other-sentinels",
)  # fmt: skip


class SentinelRig(Rig):
    async def _create(self) -> None:
        replicas = self._options.replicas
        sentinels = len(self._options.nodes) - 1 - replicas
        spec = SentinelSpec(
            directory=self._directory,
            host=HOST,
            base_port=self._first_port,
            sentinel_port=self._first_port + 1 + replicas,
            replicas=replicas,
            sentinels=sentinels,
            name=PRIMARY_NAME,
            quorum=sentinels // 2 + 1,
            down_after_ms=DOWN_AFTER_MS,
            failover_timeout_ms=FAILOVER_TIMEOUT_MS,
            server=OWN_SERVER,
            directives=self._directives(self._options.common),
            credentials=self._first_credentials(),
        )
        await create_watched(spec, ignore, timeout_s=TIMEOUT_S, owns_ports=True)

    async def _topology(self, fleet: Fleet) -> object:
        return [[view.primary.get(name) for name in _SETTINGS] for view in await self._views(fleet)]

    async def settle(self, timeout_s: float) -> None:
        async with self._party() as party:
            await self._converged(party, timeout_s)

    async def primary(self) -> int:
        async with self._fleet() as fleet:
            views = await self._views(fleet)
        if not any(view.primary for view in views):
            raise CtlError("no sentinel watches the primary")
        return self._port(primary_address(views))

    async def failover(self) -> int:
        self._pristine = None
        async with self._party() as party:
            done = await fail_over(
                party, await self._converged(party, TIMEOUT_S), ignore, timeout_s=TIMEOUT_S
            )
        return self._port(done.promoted)

    async def _converged(self, party: SentinelConnections, timeout_s: float) -> SentinelSnapshot:
        servers, sentinels = len(self._responsive()), len(self._responsive(sentinels=True))
        return await wait_for_convergence(
            party, ignore, servers=servers, sentinels=sentinels, timeout_s=timeout_s
        )

    async def _views(self, fleet: Fleet) -> list[SentinelView]:
        return [await ask_sentinel(fleet, each, PRIMARY_NAME) for each in self._responsive(sentinels=True)]

    def _party(self) -> SentinelConnections:
        timeout_s = GLANCE_S if self._paused else TIMEOUT_S
        record = self._record()
        servers = Fleet(record.credentials, timeout_s=timeout_s)
        return SentinelConnections(
            watch_of(record), servers, Fleet(record.sentinel_credentials, timeout_s=timeout_s)
        )
