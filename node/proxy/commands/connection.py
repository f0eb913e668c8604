"""RESET, WAIT and WAITAOF, which concern the state of the session."""

from functools import partial

from node.config import table as directives
from node.proxy.sessions.handlers import serves
from node.proxy.sessions.session import Plan, Session
from node.registry.command import Command


@serves(b"RESET")
def _reset(session: Session, _cmd: Command, _argv: list[bytes]) -> Plan:
    session.relays.close()
    return None if session.tracker is None else session.apply_tracking, True


@serves(b"WAIT", b"WAITAOF")
def _wait(session: Session, cmd: Command, argv: list[bytes]) -> Plan:
    session.client.blocks_remotely = True
    patience_s = session.deps.config[directives.CLUSTER_PROXY_TIMEOUT] / 1000
    wait = partial(session.written.wait, patience_s, session.client.db.only_slot)
    return partial(session.gather, wait, cmd, argv), False
