"""DEBUG FAULT: controls the fault injection of `node.base.faults`, for drills."""

import re

from node.base.errors import CommandError
from node.base.faults import FOR_MS_MAX, SYNC_DELAY_MS_MAX, Faults
from node.client.client import Client
from node.commands.debug_table import DebugDeps, Subcommands, unknown_form
from node.observe.log import Log
from node.registry.args import within
from node.resp.encode import OK, array, bulk

PEERS_MAX = 4096
_PEER = re.compile(rb"[0-9a-f]{40}|[^\s]{1,253}:[0-9]{1,5}")
_BAD_TIME = b"ERR a fault lasts from 1 to %d milliseconds" % FOR_MS_MAX
_BAD_DELAY = b"ERR a sync can be delayed by 1 to %d milliseconds" % SYNC_DELAY_MS_MAX

FAULT_SUBCOMMANDS = Subcommands()


@FAULT_SUBCOMMANDS.add(
    b"FAULT",
    arity=-3,
    help=(
        "FAULT CUT-OFF <milliseconds> [DARK] <peer> [<peer> ...]",
        "    Drop all bus messages to and from these peers (node ids), and refuse to connect to them",
        "    for replication or MIGRATE (host:port). Ends after <milliseconds>.",
        "    With DARK their machines seem silent too, so that cluster-machine-timeout applies.",
        "FAULT SLOW-SYNC <delay-ms> <milliseconds>",
        "    Delay every fsync of the AOF and of nodes.conf. Ends after <milliseconds>.",
        "FAULT (HEAL|STATUS)",
        "    End all faults, or list the active faults.",
    ),
)
def _fault(deps: DebugDeps, _client: Client, argv: list[bytes]) -> bytes:
    faults, log = deps.faults, deps.log
    match [argv[2].upper(), *argv[3:]]:
        case [b"CUT-OFF", for_ms, option, *peers] if peers and option.upper() == b"DARK":
            _cut_off(faults, log, for_ms, peers, is_dark=True)
        case [b"CUT-OFF", for_ms, *peers] if peers:
            _cut_off(faults, log, for_ms, peers, is_dark=False)
        case [b"SLOW-SYNC", delay_ms, for_ms]:
            delay = within(delay_ms, 1, SYNC_DELAY_MS_MAX, _BAD_DELAY)
            duration = within(for_ms, 1, FOR_MS_MAX, _BAD_TIME)
            log.warning(f"DEBUG FAULT: every sync takes {delay} ms longer, for {duration} ms")
            faults.slow_down(delay, duration)
        case [b"HEAL"]:
            log.warning("DEBUG FAULT: healed")
            faults.heal()
        case [b"STATUS"]:
            return _status(faults)
        case _:
            raise unknown_form(argv)
    return OK


def _cut_off(faults: Faults, log: Log, duration: bytes, peers: list[bytes], *, is_dark: bool) -> None:
    for_ms = within(duration, 1, FOR_MS_MAX, _BAD_TIME)
    if len(peers) > PEERS_MAX:
        raise CommandError(b"ERR too many peers")
    for peer in peers:
        if not _PEER.fullmatch(peer):
            raise CommandError(b"ERR a peer is a node id or host:port, not '%b'" % peer[:128])
    log.warning(f"DEBUG FAULT: {len(peers)} peer names are cut off for {for_ms} ms")
    names = frozenset(peer.decode("utf-8", "backslashreplace") for peer in peers)
    faults.cut_off(names, for_ms, is_dark=is_dark)


def _status(faults: Faults) -> bytes:
    """Pairs of a name and a value."""
    peers = array([bulk(peer.encode()) for peer in sorted(faults.cut)])
    return array([bulk(b"cut-off"), peers, bulk(b"sync-delay-ms"), bulk(b"%d" % faults.sync_delay_ms)])
