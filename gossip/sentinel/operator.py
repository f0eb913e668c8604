"""The operator's commands, and start-up."""

from gossip.sentinel.context import SentinelContext
from gossip.sentinel.discovery import Discovery
from gossip.sentinel.effects import Level
from gossip.sentinel.errors import SentinelError
from gossip.sentinel.failover import Failovers
from gossip.sentinel.links import InstanceLinks
from gossip.sentinel.model import Address, Master
from gossip.sentinel.replica_selection import choose
from gossip.sentinel.settings import MasterSettings

NO_SUCH_MASTER = "No such master with that name"


class SentinelAdmin:
    def __init__(
        self, ctx: SentinelContext, links: InstanceLinks, discovery: Discovery, failovers: Failovers
    ) -> None:
        self._ctx = ctx
        self._links = links
        self._discovery = discovery
        self._failovers = failovers

    def begin(self) -> None:
        """At start: connect to every instance named in the file."""
        ctx = self._ctx
        ctx.save()
        for master in ctx.state.masters.values():
            ctx.event(Level.WARNING, "+monitor", master, f"quorum {master.settings.quorum}")
        for link in ctx.state.links.values():
            ctx.look_at(link)

    def master(self, name: str) -> Master:
        """Return the monitored primary with this name. Raises SentinelError."""
        master = self._ctx.state.masters.get(name)
        if master is None:
            raise SentinelError(NO_SUCH_MASTER)
        return master

    def monitor(self, name: str, address: Address, settings: MasterSettings) -> None:
        ctx = self._ctx
        if name in ctx.state.masters:
            raise SentinelError("Duplicate master name.")
        master = new_master(ctx, name, address, settings)
        ctx.save()
        ctx.event(Level.WARNING, "+monitor", master, f"quorum {settings.quorum}")
        ctx.look_at(master.link)

    def remove(self, name: str) -> None:
        ctx = self._ctx
        master = self.master(name)
        ctx.event(Level.WARNING, "-monitor", master)
        for instance in list(master.instances()):
            self._links.leave(instance)
        ctx.timers.cancel(master)
        del ctx.state.masters[name]
        ctx.save()

    def reset(self, name: str) -> None:
        ctx = self._ctx
        master = self.master(name)
        for instance in list(master.instances()):
            self._links.leave(instance)
        master.replicas.clear()
        master.peers.clear()
        master.failover = None
        master.sdown_ms = master.odown_ms = master.rebooted_ms = master.not_before_ms = 0
        master.run_id = master.waits_for = ""
        master.info_ms = 0
        master.link = ctx.state.new_link(master.address, ctx.now_ms)
        self._links.use(master.link, master)
        ctx.event(Level.WARNING, "+reset-master", master)
        ctx.save()

    def failover(self, name: str) -> None:
        ctx = self._ctx
        master = self.master(name)
        if master.failover is not None:
            raise SentinelError("Failover already in progress", "INPROG")
        if choose(ctx.state, master, ctx.now_ms, ordered=True) is None:
            raise SentinelError("No suitable replica to promote", "NOGOODSLAVE")
        ctx.log(Level.WARNING, f"Executing user requested FAILOVER of '{name}'")
        self._failovers.begin(master, ordered=True)

    def set_options(self, name: str, settings: MasterSettings, told: list[str]) -> None:
        ctx = self._ctx
        master = self.master(name)
        before, master.settings = master.settings, settings
        ctx.save()
        for text in told:
            ctx.event(Level.WARNING, "+set", master, text)
        if _manners(before) != _manners(settings):
            for server in (master, *master.replicas.values()):
                self._links.renew(server.link)
        self._look_at_all(master)

    def settings_changed(self, *, log_in_anew: bool) -> None:
        ctx = self._ctx
        ctx.save()
        for link in ctx.state.links.values():
            if log_in_anew and link.to_sentinel:
                self._links.renew(link)
        for master in ctx.state.masters.values():
            self._look_at_all(master)

    def _look_at_all(self, master: Master) -> None:
        for instance in master.instances():
            self._ctx.look_at(instance.link)
        self._ctx.look_at(master)


def _manners(settings: MasterSettings) -> tuple[object, ...]:
    """The credentials and command names that we use with the primary's servers."""
    return settings.auth_user, settings.auth_pass, settings.renamed_commands


def new_master(ctx: SentinelContext, name: str, address: Address, settings: MasterSettings) -> Master:
    link = ctx.state.new_link(address, ctx.now_ms)
    master = Master(name, name, address, link, settings=settings)
    master.role_reported_ms = ctx.now_ms
    link.users.append(master)
    ctx.state.masters[name] = master
    return master
