"""Finds the sentinels of another deployment that still know a joining server or sentinel.

They never forget an address, and keep sending their hello messages there. Our sentinels would hear those,
adopt the other primary of the same name, and make all our servers copy it.
"""

from __future__ import annotations

import re
from contextlib import suppress

import trio

from ctl.errors import CtlError
from ctl.execute.call import call_each
from ctl.execute.fleet import Fleet
from ctl.execute.flushes import read_info
from ctl.inspection import parse_config
from ctl.sentinel.execute.gather import ask_sentinel
from ctl.sentinel.snapshot import SentinelSnapshot, peer_address
from ctl.snapshot import Address
from ctl.text import listed
from node.resp.client import LinkError, ReplyError

FOUND_AFTER_S = 3
"""Sentinels reconnect once a second, and an uptime may be rounded up by another."""
_sentinels_in = re.compile(r" addr=(\S+):\d+ .* name=sentinel-(\w{8})-cmd ").findall


async def require_no_strangers(fleet: Fleet, snapshot: SentinelSnapshot, address: Address) -> list[str]:
    """Raises CtlError if there are any. Returns a sentence if it cannot tell."""
    uptime_s = int((await read_info(fleet, address)).get("uptime_in_seconds", FOUND_AFTER_S))
    await trio.sleep(max(0, FOUND_AFTER_S - uptime_s))
    [clients] = await call_each(fleet, [address], ("CLIENT", "LIST"))
    if not isinstance(clients.reply, bytes):
        return [f"Other sentinels may still know {address}: CLIENT LIST has failed there."]
    known = {view.sentinel_id for view in snapshot.sentinels}
    known |= {peer.get("runid", "") for view in snapshot.sentinels for peer in view.peers}
    known = {each[:8] for each in known | await _harmless_peers(fleet, address, snapshot.name)}
    found = _sentinels_in(clients.reply.decode(errors="replace"))
    if strangers := sorted({f"{each} on {host}" for host, each in found if each not in known}):
        raise CtlError(
            f"sentinels of another deployment still know {address}: {listed(strangers)}",
            "The two would merge, and one would lose its data. "
            "Stop it, and run `ctl sentinel remove` for it in that deployment first.",
        )
    return []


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
