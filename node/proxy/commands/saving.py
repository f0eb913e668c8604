"""SAVE, BGSAVE and BGREWRITEAOF. With `cluster-one-shard`, the primary's files have all the data."""

from functools import partial

from node.proxy.sessions.errors import refused
from node.proxy.sessions.gathering import ClusterClient
from node.proxy.sessions.handlers import serves
from node.proxy.sessions.session import Plan, Session
from node.proxy.sessions.transactions import one_shard_allows
from node.registry.command import Command


@serves(b"SAVE", b"BGSAVE", b"BGREWRITEAOF")
def _save(session: Session, cmd: Command, argv: list[bytes]) -> Plan:
    if not one_shard_allows(session):
        raise refused(cmd)
    return partial(session.gather, ClusterClient.ask_first_shard, cmd, argv), False
