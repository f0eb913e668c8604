"""Finds the sentinels of another deployment that still know a joining server or sentinel.

They never forget an address, and keep sending their hello messages there. Our sentinels would hear those,
adopt the other primary of the same name, and make all our servers copy it.
"""

import re
from collections.abc import Iterable
from contextlib import suppress
from functools import partial

import trio

from ctl.core.execute.connect.call import call_each, read_info
from ctl.core.execute.connect.fleet import Fleet, concurrently
from ctl.errors import CtlError
from ctl.inspection import parse_config
from ctl.sentinel.execute.gather import ask_sentinel
from ctl.sentinel.snapshot import SentinelSnapshot, address_of, peer_address
from ctl.snapshot import Address
from ctl.text import listed
from node.resp.client import LinkError, ReplyError

FOUND_AFTER_S = 3
"""Sentinels reconnect once a second, and an uptime may be rounded up by another."""
LISTEN_S = 1.5
_introductions_in = re.compile(rb"sentinel-(\w{8})-cmd\r").findall
_sentinels_in = re.compile(r" addr=(\S+):\d+ .* name=sentinel-(\w{8})-cmd ").findall


async def require_no_strangers(
    fleet: Fleet, snapshot: SentinelSnapshot, address: Address, *, is_sentinel: bool
) -> list[str]:
    """Raises CtlError if there are any. Returns a sentence if it cannot tell."""
    uptime_s = int((await read_info(fleet, address)).get("uptime_in_seconds", FOUND_AFTER_S))
    await trio.sleep(max(0, FOUND_AFTER_S - uptime_s))
    [clients] = await call_each(fleet, [address], ("CLIENT", "LIST"))
    if not isinstance(clients.reply, bytes):
        return [f"Other sentinels may still know {address}: CLIENT LIST has failed there."]
    known = _own_ids(snapshot) | {each[:8] for each in await _harmless_peers(fleet, address, snapshot.name)}
    found = _sentinels_in(clients.reply.decode(errors="replace"))
    if strangers := sorted({f"{each} on {host}" for host, each in found if each not in known}):
        first = f"Send it `SENTINEL REMOVE {snapshot.name}`, stop" if is_sentinel else "Stop"
        raise _known_elsewhere(address, strangers, f"{first} it, and run")
    is_ours = any(address_of(each) == address for view in snapshot.sentinels for each in view.instances())
    if found and not (is_sentinel or is_ours):
        raise CtlError(
            f"the sentinels still know {address} under another name than {snapshot.name}",
            f"One primary could get the other's data. Stop it, and run `ctl sentinel remove {address}` "
            "with that --name first.",
        )
    return []


async def require_unwatched(
    host: str, ports: Iterable[int], snapshot: SentinelSnapshot | None = None
) -> None:
    """For free ports of this machine: listens there for strangers that use no TLS. Raises CtlError."""
    callers: dict[int, set[str]] = {port: set() for port in ports}

    async def hear(port: int, stream: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            async for data in stream:
                callers[port].update(each.decode() for each in _introductions_in(data))

    async def listen(port: int) -> None:
        with suppress(OSError), trio.move_on_after(LISTEN_S):  # the node's start reports a busy port
            await trio.serve_tcp(partial(hear, port), port, host=host)

    await concurrently(partial(listen, port) for port in callers)
    for port, found in callers.items():
        if strangers := sorted(found - _own_ids(snapshot) if snapshot else found):
            raise _known_elsewhere(Address(host, port), strangers, "Start its former node, or run")


def _own_ids(snapshot: SentinelSnapshot) -> set[str]:
    """Shortened, as in the names of connections."""
    peers = (peer.get("runid", "") for view in snapshot.sentinels for peer in view.peers)
    return {each[:8] for each in (*peers, *(view.sentinel_id for view in snapshot.sentinels))}


def _known_elsewhere(address: Address, strangers: list[str], remedy: str) -> CtlError:
    return CtlError(
        f"sentinels of another deployment still know {address}: {listed(strangers)}",
        f"The two would merge, and one would lose its data. {remedy} `ctl sentinel remove --addr SENTINEL` "
        "for it in that deployment first.",
    )


async def _harmless_peers(fleet: Fleet, address: Address, name: str) -> set[str]:
    """The IDs of a sentinel's peers for its primaries, unless they also know it for one of this name."""
    harmless: set[str] = set()
    with suppress(LinkError, ReplyError):  # a server has none
        primaries = await fleet.call(address, "SENTINEL", "MASTERS")
        for primary in filter(None, map(parse_config, primaries if isinstance(primaries, list) else ())):
            view = await ask_sentinel(fleet, address, primary["name"])
            for peer in view.peers:
                harmless.add(peer["runid"])
                with suppress(LinkError, ReplyError):
                    theirs = await ask_sentinel(fleet, peer_address(peer), name)
                    if any(each["runid"] == view.sentinel_id for each in theirs.peers):
                        harmless.remove(peer["runid"])
    return harmless
