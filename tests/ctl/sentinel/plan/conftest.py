"""A primary with two replicas and three sentinels, described by what differs."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import pytest

from ctl.sentinel.snapshot import DownServers, SentinelSnapshot, SentinelView, primary_address, servers_of
from ctl.snapshot import Address

SERVERS = [Address(f"10.0.0.{number}", 6379) for number in (1, 2, 3)]
SENTINELS = [Address(f"10.0.0.{number}", 26379) for number in (1, 2, 3)]
SETTINGS = {
    "quorum": "2", "down-after-milliseconds": "5000", "failover-timeout": "60000", "parallel-syncs": "1",
    "config-epoch": "3",
}  # fmt: skip


def instance(address: Address, **more: str) -> dict[str, str]:
    return {"ip": address.host, "port": str(address.port), "flags": "slave", **more}


@dataclass
class Watched:
    """`infos` are changes of INFO by the number of the server, None for one that does not answer; `sentinels`
    changes of views by the number of the sentinel, None likewise.
    """

    infos: Mapping[int, Mapping[str, str] | None] = field(default_factory=dict)
    sentinels: Mapping[int, Mapping[str, Any] | None] = field(default_factory=dict)
    servers: Sequence[Address] = tuple(SERVERS)
    addresses: Sequence[Address] = tuple(SENTINELS)

    def build(self) -> SentinelSnapshot:
        views = [view for number in range(len(self.addresses)) if (view := self._view(number)) is not None]
        silent = {
            address: "connection refused"
            for number, address in enumerate(self.addresses)
            if self.sentinels.get(number, {}) is None
        }
        infos = {
            server: info
            for number, server in enumerate(self.servers)
            if (info := self._info(number)) is not None
        }
        unreachable = {server: "connection refused" for server in self.servers if server not in infos}
        servers = servers_of(infos, unreachable, primary_address(views), DownServers.of(views))
        return SentinelSnapshot("mymaster", tuple(views), silent, servers)

    def _view(self, number: int) -> SentinelView | None:
        changes = self.sentinels.get(number, {})
        if changes is None:
            return None
        primary = {**instance(self.servers[0], flags="master"), **SETTINGS, **changes.get("primary", {})}
        peers = [
            instance(address, flags="sentinel", runid=f"{other}" * 40)
            for other, address in enumerate(self.addresses)
            if other != number and other not in changes.get("unknown", ())
        ]
        follows = {"role-reported": "slave", "master-host": primary["ip"], "master-port": primary["port"]}
        return SentinelView(
            address=self.addresses[number],
            sentinel_id=f"{number}" * 40,
            info={"sentinel_tilt": "0", **changes.get("info", {})},
            primary={} if changes.get("watches") is False else primary,
            replicas=tuple(
                instance(server, **follows) for server in changes.get("replicas", self.servers[1:])
            ),
            peers=tuple(peers),
            quorum_problem=changes.get("quorum_problem", ""),
        )

    def _info(self, number: int) -> dict[str, str] | None:
        changes = self.infos.get(number, {})
        if changes is None:
            return None
        first = self.servers[0]
        own = {"role": "master"}
        if number:
            own = {"role": "slave", "master_host": first.host, "master_port": str(first.port)}
            own["master_link_status"] = "up"
        return {"run_id": f"{number}" * 40, **own, **changes}


@pytest.fixture
def watched() -> type[Watched]:
    return Watched
