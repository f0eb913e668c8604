"""A single server without cluster mode."""

from ctl.core.execute.connect.fleet import Fleet
from ctl.local.execute import cluster as local
from ctl.local.execute import ports
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.node_conf import render_server
from ctl.membership.execute.create import choose_ports
from shoal.testing.setups import HOST
from shoal.testing.supervisor.rig import Rig, ignore


class StandaloneRig(Rig):
    async def _create(self) -> None:
        [port] = choose_ports(HOST, self._first_port, 1, ports.SERVERS, ignore)
        server, credentials = self._server(self._options.common), self._first_credentials()
        directives = self._directives(self._options.common)
        record = LocalCluster(self._directory, HOST, server, (LocalNode(port),), "ready", True, credentials)
        local.lay_out(
            record,
            lambda node: render_server(
                HOST, port, record.node_directory(node), directives, credentials.tls, None
            ),
        )
        await self._start_again([port])

    async def _topology(self, _fleet: Fleet) -> None:
        """Returns None: a single server has no topology."""

    async def settle(self, timeout_s: float) -> None:
        record = self._record()
        async with Fleet(record.credentials, timeout_s=timeout_s) as fleet:
            await local.wait_ready(record, record.nodes, fleet, timeout_s=timeout_s)
