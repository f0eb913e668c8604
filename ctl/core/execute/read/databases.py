"""Databases of a cluster's nodes: Valkey 9 and Shoal may have several, by `cluster-databases`."""

from collections.abc import Iterable

from ctl.core.execute.connect.fleet import Fleet
from ctl.core.execute.read.gather import refused
from ctl.errors import CtlError
from ctl.snapshot import Address, keys_by_database, parse_info
from node.resp.client import Reply, ReplyError

KEYSPACE = ("INFO", "keyspace")


async def filled_databases(fleet: Fleet, address: Address) -> dict[int, int]:
    """The key count of each non-empty database of a node. Raises CtlError, LinkError."""
    [reply] = await fleet.pipeline(address, [KEYSPACE])
    return filled_by(address, reply)


def filled_by(address: Address, reply: Reply) -> dict[int, int]:
    """Like `filled_databases`, from a reply to `KEYSPACE`. Raises CtlError."""
    if isinstance(reply, ReplyError):
        raise refused(address, "INFO keyspace", reply)
    assert isinstance(reply, bytes), reply
    return keys_by_database(parse_info(reply.decode(errors="replace")))


async def database_count(fleet: Fleet, primaries: Iterable[Address]) -> int:
    """The nodes' smallest database count; 1 if a node reports none, as Redis does. Raises LinkError."""
    counts = []
    for address in primaries:
        match await fleet.pipeline(address, [("CONFIG", "GET", "cluster-databases")]):
            case [[_, bytes(number)]] if number.isdigit():
                counts.append(int(number))
            case _:
                return 1
    return min(counts, default=1)


async def require_databases(fleet: Fleet, source: Address, target: Address) -> None:
    """Raises CtlError if `source` has keys in a database that `target` lacks; also LinkError."""
    for db in await filled_databases(fleet, source):
        await require_database(fleet, source, target, db)


async def require_database(fleet: Fleet, source: Address, target: Address, db: int) -> None:
    """Checks that `target` has database `db`. Call it before moving a key: some versions of Valkey otherwise
    store the key in another database. Raises CtlError, LinkError.
    """
    try:
        await fleet.client(target, db=db)
    except ReplyError as error:
        raise CtlError(
            f"{source} has keys in database {db}, but {target} has no such database: {error.text}",
            "Start all nodes with the same `cluster-databases`.",
        ) from error
