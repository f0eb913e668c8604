"""Makes the nodes' script caches act as one for the clients of proxy ports, by notes on the bus.

    push    A node that compiles a script for such a client sends it to all others, so that it outlives the
            node. They keep the text, and compile it at its first use.
            Of a flood of scripts, only the latest are sent, once a second; the others at their next use.
    fetch   A request that names an unknown script waits while its node asks all others.
    offer   A node that has started or joined is sent the names of the shared scripts, and fetches them.

An EVALSHA can overtake the EVAL before it, on its way to another shard. So the client's node remembers the
texts that it has forwarded, and answers fetches from those too.

Function libraries are data, and are replicated. Only a primary that has none fetches them, and only once.
"""

import struct
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import count
from typing import NamedTuple

from gossip.member import Member
from node.base.errors import CommandError
from node.base.state import StateFlag
from node.client.blocks import POSTPONED, Block
from node.client.client import Client
from node.cluster.notes import Greetings, Notes, Round
from node.cluster.service import Cluster
from node.context import NodeContext
from node.registry.command import Command
from node.registry.spec import Flag
from node.scripting.scripts import EVAL_SCRIPTS_MAX, Script, sha1hex
from node.scripting.service import Scripting

PUSH_BURST = 32  # so many scripts are sent at once; each second without a batch allows one more
BATCH_SCRIPTS_MAX = EVAL_SCRIPTS_MAX // 10  # a batch must not evict the scripts that are in use
FORWARDED_BYTES_MAX = 8 << 20
_NAME_BYTES = 40
_SCRIPTS, _FETCH, _OFFER, _LIBRARIES, _FETCH_LIBRARIES = range(5)
_HEAD = struct.Struct("!BQ")  # the kind, and the number of the fetch (0: none); items follow
_LENGTH = struct.Struct("!I")  # precedes each item
_KEPT, _EVICTABLE = b"k", b"e"  # precede a script's text


class _Fetch(NamedTuple):
    """A pending request for libraries, or for the scripts with these `names`."""

    client: Client
    kind: int
    names: list[bytes]
    round: Round


class ScriptExchange:
    """Exchanges scripts and functions with the other nodes.

    `restore_libraries` loads and propagates a payload of FUNCTION DUMP.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        scripting: Scripting,
        cluster: Cluster,
        notes: Notes,
        restore_libraries: Callable[[bytes], None],
    ) -> None:
        self._scripting = scripting
        self._scripts = scripting.scripts
        self._cluster = cluster
        self._clients = context.clients
        self._state = context.server_state
        self._notes = notes
        self._log = context.log
        self._restore_libraries = restore_libraries
        self._unsent: list[Script] = []
        self._pushes_left = PUSH_BURST
        self._forwarded: dict[bytes, bytes] = {}  # text to name, oldest first
        self._forwarded_bytes = 0
        self._numbers = count(1)
        self._fetches: dict[int, _Fetch] = {}
        self._resumed = scripting.resumed
        self._silent: set[int | None] = set()  # the runs of the nodes that have let a fetch time out
        self._offers = Greetings(notes)
        self._ignores_offers_s = 0
        self._has_fetched_libraries = False
        notes.on_note.append(self._received)

    # Requests

    def prepare(self, client: Client, command: Command, argv: list[bytes]) -> Block | None:
        """Sees a scripting request before it is run, queued or forwarded. A Block makes it wait."""
        if client in self._resumed:
            self._resumed.remove(client)
            return None
        if command.flags & Flag.ALLOW_BUSY or StateFlag.BUSY in self._state:
            return None
        match command.name:
            case b"EVAL" | b"EVAL_RO":
                if (script := self._scripts.by_text.get(argv[1])) is not None:
                    self.share(script)
                elif client.proxy is not None:
                    self._remember(argv[1])
            case b"EVALSHA" | b"EVALSHA_RO":
                return self._require(client, argv[1:2])
            case b"SCRIPT|EXISTS":
                return self._require(client, argv[2:])
            case b"SCRIPT|SHOW" if client.origin_id:
                return self._require(client, argv[2:])
            case b"SCRIPT|FLUSH" if client.origin_id:  # the pushes under way arrive before the answers
                self._ignores_offers_s = 2
                self._push()
                return self._fetch(client, _FETCH, [])
            case name if name.startswith((b"FCALL", b"FUNCTION")) and self._lacks_libraries():
                return self._fetch(client, _FETCH_LIBRARIES, [])
        return None

    def share(self, script: Script) -> None:
        """Sends a script to the other nodes, unless they have it."""
        if script.is_shared:
            return
        script.is_shared = True
        self._unsent.append(script)
        if self._pushes_left:
            self._pushes_left -= 1
            self._push()
        elif len(self._unsent) > BATCH_SCRIPTS_MAX:
            self._unsent.pop(0).is_shared = False

    def flushed(self) -> None:
        self._unsent.clear()
        self._forwarded.clear()
        self._forwarded_bytes = 0

    def _push(self) -> None:
        scripts, self._unsent = self._unsent, []
        if scripts:
            self._send(self._notes.peers(), _SCRIPTS, 0, map(_item_of, scripts))

    def _remember(self, text: bytes) -> None:
        forwarded = self._forwarded
        if text not in forwarded:
            while len(forwarded) >= EVAL_SCRIPTS_MAX or self._forwarded_bytes > FORWARDED_BYTES_MAX:
                del forwarded[oldest := next(iter(forwarded))]
                self._forwarded_bytes -= len(oldest)
            forwarded[text] = b""  # the name is computed on demand
            self._forwarded_bytes += len(text)

    def _find(self, names: list[bytes]) -> list[Script]:
        """Returns the named scripts that this node has cached or forwarded."""
        known = self._scripts.by_name
        if missing := {name for name in names if name not in known}:
            for text, name in self._forwarded.items():
                self._forwarded[text] = name or sha1hex(text)
                if self._forwarded[text] in missing:
                    with suppress(CommandError):  # its EVAL fails too
                        self._scripting.compile(text, by_name=False)
        return [known[name] for name in names if name in known]

    def _require(self, client: Client, given: list[bytes]) -> Block | None:
        names = [name.lower() for name in given if len(name) == _NAME_BYTES]
        for script in self._find(names):
            self.share(script)
        missing = self._missing(names)
        return self._fetch(client, _FETCH, missing) if missing else None

    def _missing(self, names: list[bytes]) -> list[bytes]:
        return [name for name in names if name not in self._scripts.by_name]

    def _lacks_libraries(self) -> bool:
        """Whether this node should fetch the libraries, and may write them now."""
        if self._scripting.function_counts()[0]:
            self._has_fetched_libraries = True
        may_write = not self._state.flags & (StateFlag.PAUSED | StateFlag.LOADING | StateFlag.REPLICA)
        state = self._cluster.core.state
        return not self._has_fetched_libraries and may_write and bool(state.me.slots or state.importing)

    # Fetches

    def _fetch(self, client: Client, kind: int, names: list[bytes]) -> Block | None:
        """Asks other nodes for missing scripts. Silent nodes are asked too, but not waited for."""

        def peers(*, are_silent: bool = False) -> list[Member]:
            holders = [peer for peer in self._notes.peers() if kind == _FETCH or peer.slots]
            return [peer for peer in holders if (peer.run in self._silent) == are_silent]

        number = next(self._numbers)
        ask = partial(self._send, kind=kind, number=number, items=names)
        ask(peers(are_silent=True))
        started = self._notes.round(peers, ask, partial(self._resume, number))
        if not started.awaited:
            return None
        self._fetches[number] = _Fetch(client, kind, names, started)
        cancel = partial(self._cancel, number)
        return Block(POSTPONED, None, lambda: b"", cancel, retry=True, may_time_out=False)

    def _cancel(self, number: int) -> None:
        self._fetches.pop(number).round.cancel()

    def _answered(self, peer: Member, number: int) -> None:
        if (fetch := self._fetches.get(number)) is None:
            return
        is_last = fetch.round.awaited == {peer.node_id}
        if is_last and fetch.kind == _FETCH_LIBRARIES and self._lacks_libraries():
            self._has_fetched_libraries = True  # no shard has any
        if fetch.names and not self._missing(fetch.names):
            fetch.round.end()
        fetch.round.answered(peer.node_id)

    def _resume(self, number: int, silent: Sequence[Member]) -> None:
        client = self._fetches[number].client
        self._silent.update(peer.run for peer in silent)
        self._resumed.add(client)
        self._clients.end_block(client)
        client.resume()

    # The bus

    def every_second(self) -> None:
        if self._unsent:
            self._push()
        else:
            self._pushes_left = min(self._pushes_left + 1, PUSH_BURST)
        self._ignores_offers_s = max(self._ignores_offers_s - 1, 0)
        if self._resumed:
            self._resumed -= {client for client in self._resumed if not client.is_connected}
        if self._scripts.by_name and (new := self._offers.take_due()):
            self._offer(new)

    def _offer(self, peers: list[Member]) -> None:
        if names := [name for name, script in self._scripts.by_name.items() if script.is_shared]:
            self._send(peers, _OFFER, 0, names)

    def _received(self, peer: Member, payload: bytes) -> None:
        self._silent.discard(peer.run)
        try:
            self._handle(peer, *_decode(payload))
        except (struct.error, CommandError) as wrong:
            self._log.warning(f"Ignoring scripts or functions from node {peer.node_id}: {wrong}")

    def _handle(self, peer: Member, kind: int, number: int, items: list[bytes]) -> None:
        if kind == _SCRIPTS:
            for item in items:
                self._scripts.adopt(item[1:], keep=item.startswith(_KEPT))
            self._answered(peer, number)
        elif kind == _FETCH:
            if not number and (offer := self._offers.by_id.get(peer.node_id)):
                offer.answered.set()
            elif number and not items:  # it precedes SCRIPT FLUSH
                self._push()
            self._send([peer], _SCRIPTS, number, map(_item_of, self._find(items)))
        elif kind == _OFFER and not self._ignores_offers_s:
            self._send([peer], _FETCH, 0, self._missing(items))
        elif kind == _FETCH_LIBRARIES:
            self._send(
                [peer], _LIBRARIES, number, [self._scripting.dump()] if self._scripting.texts() else []
            )
        elif kind == _LIBRARIES and number in self._fetches:
            if items and peer.slots and self._lacks_libraries():
                self._restore_libraries(items[0])
            self._answered(peer, number)

    def _send(self, peers: Sequence[Member], kind: int, number: int, items: Iterable[bytes]) -> None:
        payload = b"".join([_HEAD.pack(kind, number), *[_LENGTH.pack(len(item)) + item for item in items]])
        self._notes.send(peers, payload)


def _item_of(script: Script) -> bytes:
    return (_KEPT if script.is_kept else _EVICTABLE) + script.text


def _decode(payload: bytes) -> tuple[int, int, list[bytes]]:
    """Decodes a message into its kind, number and items. Raises struct.error."""
    kind, number = _HEAD.unpack_from(payload)
    items, end = [], _HEAD.size
    while end < len(payload):
        start = end + _LENGTH.size
        end = start + _LENGTH.unpack_from(payload, end)[0]
        items.append(payload[start:end])
    return kind, number, items
