"""The commands that change the definitions of search indexes."""

from __future__ import annotations

from node.proxy.sessions.gathering import ClusterClient
from node.proxy.sessions.handlers import gathers


@gathers(
    b"FT.CREATE", b"FT.ALTER", b"FT.DROPINDEX", b"FT.DROP", b"FT.ALIASADD", b"FT.ALIASUPDATE", b"FT.ALIASDEL",
    b"FT.SYNUPDATE", b"FT.DICTADD", b"FT.DICTDEL",
)  # fmt: skip
async def _change_index(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    """Any primary passes a change of an index on to the others, but this node may be a replica."""
    return (await cluster.ask_slots({0: argv}))[0]
