"""PUBSUB for the whole cluster. Each node reports its own clients, and none of the relays (relay.py)."""

from node.proxy.forwarding.frames import elements
from node.proxy.sessions.gathering import ClusterClient, checked, union_of
from node.proxy.sessions.handlers import gathers
from node.resp.encode import array, bulk, integer

_UNKNOWN_PATTERNS = (
    b"-ERR The patterns cannot be counted, because Redis and Valkey do not list theirs. "
    b"Use each node's own port.\r\n"
)


@gathers(b"PUBSUB|CHANNELS", b"PUBSUB|SHARDCHANNELS")
async def _channels(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    return union_of(checked(await cluster.try_everyone(argv)))


@gathers(b"PUBSUB|NUMSUB", b"PUBSUB|SHARDNUMSUB")
async def _numsub(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    counts = [elements(reply)[1::2] for reply in checked(await cluster.try_everyone(argv))]
    sums = [integer(sum(int(each[at][1:]) for each in counts)) for at in range(len(argv) - 2)]
    return array([part for name, count in zip(argv[2:], sums, strict=True) for part in (bulk(name), count)])


@gathers(b"PUBSUB|NUMPAT")
async def _numpat(cluster: ClusterClient, argv: list[bytes]) -> bytes:
    """Counts the subscribed patterns of all nodes.

    A native link gets the patterns in place of their number.
    """
    replies = checked(await cluster.try_everyone(argv))
    patterns = {name for reply in replies if reply.startswith(b"*") for name in elements(reply)}
    counts = [len(patterns), *[int(reply[1:]) for reply in replies if reply.startswith(b":")]]
    return integer(sum(counts)) if sum(counts) == max(counts) else _UNKNOWN_PATTERNS
