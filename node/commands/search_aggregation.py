"""FT.AGGREGATE, FT.CURSOR, FT.HYBRID and FT.PROFILE. Their code is imported with the first request."""

from functools import partial

from node.base.errors import CommandError
from node.base.integers import parse_integer
from node.client.blocks import Block
from node.client.client import Client
from node.commands.search import query_command
from node.fanout.service import FanoutQueries
from node.registry.spec import READONLY, Flag, Route, command
from node.resp.encode import OK
from node.search.aggregation.aggregating import AggregateQuery
from node.search.aggregation.hybrid import HybridQuery
from node.search.arguments import Arguments
from node.search.profiling import ProfileQuery
from node.search.service import Search


@query_command(b"FT.AGGREGATE", arity=-3, since="1.1.0", complexity="O(N log N), N: documents that match")
def ft_aggregate(queries: FanoutQueries, search: Search, client: Client, argv: list[bytes]) -> bytes | Block:
    """Groups, sorts and transforms the documents that match a query."""
    return queries.answer(client, argv, partial(AggregateQuery, search, client))


@query_command(b"FT.HYBRID", arity=-7, since="8.4.4", complexity="O(N), N: documents that match a clause")
def ft_hybrid(queries: FanoutQueries, search: Search, client: Client, argv: list[bytes]) -> bytes | Block:
    """Combines the results of a text query and a vector query into one ranking."""
    return queries.answer(client, argv, partial(HybridQuery, search, client))


@command(
    b"FT.CURSOR", arity=-4, group="module", since="1.1.0", flags=READONLY | Flag.MODULE,
    complexity="O(N), N: rows returned", categories=["search"], needs=(FanoutQueries, Search), waits=True,
    route=Route.FANOUT,
)  # fmt: skip
def ft_cursor(queries: FanoutQueries, search: Search, client: Client, argv: list[bytes]) -> bytes | Block:
    """Reads the next rows of an aggregation, or discards them."""
    action, cursor_id = argv[1].upper(), parse_integer(argv[3])
    if action != b"READ" and (action != b"DEL" or len(argv) > 4):
        raise CommandError(b"Unknown subcommand or wrong number of arguments for FT.CURSOR")
    if cursor_id is None:
        raise CommandError(b"Bad cursor ID")
    schema = search.find(client, b"FT.CURSOR", argv[2]).schema
    if action == b"READ":
        cursor = search.cursors.find(client, schema, cursor_id, Arguments(argv, 4))
        return queries.answer(client, cursor.argv, partial(AggregateQuery, search, client, cursor=cursor))
    search.cursors.delete(client, schema, cursor_id)
    return OK


@query_command(b"FT.PROFILE", arity=-5, since="2.2.0", complexity="That of the query")
def ft_profile(queries: FanoutQueries, search: Search, client: Client, argv: list[bytes]) -> bytes | Block:
    """Runs a search or an aggregation, and reports its times and iterators."""
    return queries.answer(client, argv, partial(ProfileQuery, search, client))
