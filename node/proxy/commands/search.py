"""The commands that change the definitions of search indexes."""

from node.proxy.sessions.gathering import ClusterClient
from node.proxy.sessions.handlers import gathers

# Any primary passes a change of an index on to the others, but this node may be a replica.
gathers(
    b"FT.CREATE", b"FT.ALTER", b"FT.DROPINDEX", b"FT.DROP", b"FT.ALIASADD", b"FT.ALIASUPDATE", b"FT.ALIASDEL",
    b"FT.SYNUPDATE", b"FT.DICTADD", b"FT.DICTDEL",
)(ClusterClient.ask_first_shard)  # fmt: skip
