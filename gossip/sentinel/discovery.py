"""Discovers replicas from their primary's INFO, other sentinels from their hello messages, and the current
primary from the greatest config epoch announced.

Under each primary, a sentinel is known by its run id. A sentinel that comes back with another address, or
with another run id at the same address, replaces the old entry.
"""

from gossip.sentinel.context import SentinelContext
from gossip.sentinel.effects import Level, ReconfigureClients
from gossip.sentinel.info import InfoReport
from gossip.sentinel.links import InstanceLinks
from gossip.sentinel.messages import Hello
from gossip.sentinel.model import Address, Instance, Master, Peer, Reconfiguration, Replica, Role


class Discovery:
    def __init__(self, ctx: SentinelContext, links: InstanceLinks) -> None:
        self._ctx = ctx
        self._links = links

    # what a server says of itself

    def informed(self, user: Instance, report: InfoReport) -> None:
        """Apply the INFO of a primary or replica."""
        ctx = self._ctx
        master = ctx.master_of(user)
        user.info_ms = ctx.now_ms
        if user.run_id != report.run_id:
            if user.run_id:
                ctx.event(Level.NOTICE, "+reboot", user)
                if user is master and master.settings.reboot_down_after_ms:
                    master.rebooted_ms = ctx.now_ms
            user.run_id = report.run_id
            ctx.save_news()
        if user.role_reported is not report.role or not user.role_reported_ms:
            self._role_changed(user, report)
        if isinstance(user, Replica):
            self._learn_replica(user, report)
        elif report.role is Role.MASTER:
            for address in report.replicas:
                self.add_replica(master, address)
        else:
            master.follows = report.master

    def _role_changed(self, user: Instance, report: InfoReport) -> None:
        ctx = self._ctx
        if user.role_reported is not report.role:
            type = "+role-change" if report.role is user.role else "-role-change"
            ctx.event(Level.VERBOSE, type, user, f"new reported role is {report.role.value}")
        user.role_reported = report.role
        user.role_reported_ms = ctx.now_ms

    def _learn_replica(self, replica: Replica, report: InfoReport) -> None:
        if report.role is Role.MASTER:
            replica.link_up = False
            return
        replica.master_address = report.master
        replica.link_up = report.link_up
        replica.link_down_ms = report.link_down_ms
        if report.link_up or report.link_down_ms >= 0:
            replica.synced_run_id = report.run_id
        replica.priority = report.priority
        replica.offset = report.offset
        replica.announced = report.announced

    def add_replica(self, master: Master, address: Address) -> Replica | None:
        """The new replica; None if the address is already known, or is the primary's."""
        ctx = self._ctx
        if address in master.replicas or address == master.address:
            return None
        for known in list(master.replicas.values()) if address.hostname else ():
            if (known.address.hostname, known.address.port) == (address.hostname, address.port):
                del master.replicas[known.address]  # its host name resolves to another address now
                self._links.leave(known)
        link = ctx.state.new_link(address, ctx.now_ms)
        replica = self._put_replica(master, address, link.id)
        self._links.use(link, replica)
        return replica

    def _put_replica(self, master: Master, address: Address, link_id: int) -> Replica:
        ctx = self._ctx
        name = f"{ctx.shown(address)}:{address.port}"
        replica = Replica(name, master.name, address, ctx.state.links[link_id])
        replica.role_reported = Role.REPLICA
        replica.role_reported_ms = ctx.now_ms
        master.replicas[address] = replica
        ctx.event(Level.NOTICE, "+slave", replica)
        ctx.save_news()
        return replica

    # what other sentinels say

    def hello(self, hello: Hello) -> None:
        ctx = self._ctx
        master = ctx.state.masters.get(hello.master_name)
        if master is None or hello.run_id == ctx.state.run_id:
            return
        peer = master.peers.get(hello.run_id)
        if peer is None or peer.address != hello.sentinel:
            peer = self._meet(master, hello.run_id, hello.sentinel, peer)
        peer.hello_ms = ctx.now_ms
        peer.config_epoch = hello.config_epoch
        if hello.current_epoch > ctx.state.current_epoch:
            ctx.state.current_epoch = hello.current_epoch
            ctx.save()
            ctx.event(Level.WARNING, "+new-epoch", str(hello.current_epoch))
        if hello.config_epoch > master.config_epoch:
            master.config_epoch = hello.config_epoch
            ctx.save()
            if hello.master != master.address:
                ctx.event(Level.WARNING, "+config-update-from", peer)
                master.failover = None  # ours was about the old primary, and would replace the new one
                self.switch(master, hello.master, leads=False)
        self._compare(master, peer, hello)

    def _compare(self, master: Master, peer: Peer, hello: Hello) -> None:
        """Warn of two addresses under one config epoch: there are two primaries, and an operator must act."""
        contradicts = hello.config_epoch == master.config_epoch and hello.master != master.address
        if contradicts and not peer.contradicts:
            self._ctx.log(
                Level.WARNING,
                f"The sentinel at {peer.address} has '{master.name}' at {hello.master}, but this one has "
                f"it at {master.address}, both with config epoch {master.config_epoch}. Is one name used for "
                "two primaries? Fix it with SENTINEL REMOVE and SENTINEL MONITOR",
            )
        peer.contradicts = contradicts

    def _meet(self, master: Master, run_id: str, address: Address, known: Peer | None) -> Peer:
        ctx = self._ctx
        if known is not None:
            ctx.event(
                Level.NOTICE,
                "+sentinel-address-switch",
                master,
                f"ip {address.ip} port {address.port} for {run_id}",
            )
            self.forget_peer(master, known)
        for other in [each for each in master.peers.values() if each.address == address]:
            ctx.event(
                Level.WARNING,
                "-dup-sentinel",
                master,
                f"#duplicate of {address.ip}:{address.port} or {run_id}",
            )
            self.forget_peer(master, other)
        peer = self.add_peer(master, run_id, address)
        ctx.event(Level.NOTICE, "+sentinel", peer)
        return peer

    def add_peer(self, master: Master, run_id: str, address: Address) -> Peer:
        """Add a sentinel, sharing any link that we already have to it for other primaries."""
        ctx = self._ctx
        shared = [
            other.peers[run_id].link
            for other in ctx.state.masters.values()
            if run_id in other.peers and other.peers[run_id].address == address
        ]
        link = shared[0] if shared else ctx.state.new_link(address, ctx.now_ms, to_sentinel=True)
        peer = Peer(run_id, master.name, address, link, run_id)
        master.peers[run_id] = peer
        self._links.use(link, peer)
        ctx.save_news()
        return peer

    def forget_peer(self, master: Master, peer: Peer) -> None:
        del master.peers[peer.run_id]
        self._links.leave(peer)
        self._ctx.save_news()

    # a new primary

    def switch(self, master: Master, new: Address, *, leads: bool) -> None:
        """Send clients to `new` from now on; the old primary is to become its replica."""
        ctx = self._ctx
        old, old_link, old_run_id = master.address, master.link, master.run_id
        ctx.save()
        ctx.local.append(ReconfigureClients(master.name, leads, old, new))
        ctx.event(
            Level.WARNING,
            "+switch-master",
            f"{master.name} {ctx.shown(old)} {old.port} {ctx.shown(new)} {new.port}",
            of=master.name,
        )
        successor = master.replicas.pop(new, None)
        old_link.users.remove(master)
        if successor is not None:
            master.link = successor.link
            master.link.users.remove(successor)
            master.run_id = successor.run_id
            master.info_ms = successor.info_ms
            master.role_reported, master.role_reported_ms = successor.role_reported, ctx.now_ms
        else:
            master.link = ctx.state.new_link(new, ctx.now_ms)
            master.run_id = ""
            master.info_ms = 0
            master.role_reported, master.role_reported_ms = Role.MASTER, ctx.now_ms
        master.address = new
        self._links.use(master.link, master)
        self._forget_fall(master)
        others = [*master.replicas.values()]
        master.replicas.clear()
        for replica in others:
            master.replicas[replica.address] = replica
            replica.reconfiguration = Reconfiguration.NONE
            replica.strayed_ms = ctx.now_ms
            ctx.event(Level.NOTICE, "+slave", replica)
        predecessor = self._put_replica(master, old, old_link.id)
        predecessor.run_id = old_run_id
        predecessor.was_master = True
        predecessor.role_reported = Role.MASTER
        predecessor.strayed_ms = ctx.now_ms
        self._links.use(old_link, predecessor)
        self._links.publish_everywhere(master)

    def _forget_fall(self, master: Master) -> None:
        """Clear the state of the old primary's failure."""
        master.sdown_ms = master.odown_ms = master.rebooted_ms = 0
        master.not_before_ms = 0
        master.waits_for = ""
        for peer in master.peers.values():
            peer.says_down = False
