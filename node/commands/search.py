"""FT.SEARCH. `node.search` does the work."""

from collections.abc import Callable
from functools import cache, partial

from node.client.blocks import Block
from node.client.client import Client
from node.fanout.query import Query
from node.fanout.service import FanoutQueries
from node.registry.spec import READONLY, Flag, HandlerT, Route, command
from node.search.query.searching import SearchQuery
from node.search.query.sharded import ShardedSearchQuery
from node.search.service import Search


def query_command(
    name: bytes, *categories: str, arity: int, since: str, complexity: str
) -> Callable[[HandlerT], HandlerT]:
    """Declares a command that reads the documents of the whole cluster."""
    return command(
        name, arity=arity, group="module", since=since, flags=READONLY | Flag.MODULE, complexity=complexity,
        categories=["search", *categories], needs=(FanoutQueries, Search), waits=True, route=Route.FANOUT,
    )  # fmt: skip


@query_command(b"FT.SEARCH", arity=-3, since="1.0.0", complexity="O(N), N: documents that match a clause")
def ft_search(queries: FanoutQueries, search: Search, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns the documents of an index that match a query."""
    return queries.answer(client, argv, partial(_search_query(search.exchange is not None), search, client))


@cache  # an import statement in the command took 3 % of a small query's time
def _search_query(is_in_cluster: bool) -> Callable[[Search, Client, list[bytes]], Query]:
    return ShardedSearchQuery if is_in_cluster else SearchQuery
