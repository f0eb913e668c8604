"""FT.EXPLAIN, FT.EXPLAINCLI, FT.SPELLCHECK and FT.TAGVALS."""

from functools import partial

from node.base.steps import Steps
from node.client.blocks import Block
from node.client.client import Client
from node.commands.search import query_command
from node.fanout.service import FanoutQueries
from node.resp.encode import bulk, bulks
from node.search.query.explain import explain
from node.search.query.spelling import SpellCheckQuery, TagValuesQuery
from node.search.service import Search


@query_command(b"FT.EXPLAIN", arity=-3, since="1.0.0", complexity="O(N), N: clauses of the query")
def ft_explain(queries: FanoutQueries, search: Search, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns how a query is parsed, as text."""
    return queries.answer_here(client, _explanation(search, client, argv, in_lines=False))


@query_command(b"FT.EXPLAINCLI", arity=-3, since="1.0.0", complexity="O(N), N: clauses of the query")
def ft_explaincli(queries: FanoutQueries, search: Search, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns how a query is parsed, as an array of lines."""
    return queries.answer_here(client, _explanation(search, client, argv, in_lines=True))


def _explanation(search: Search, client: Client, argv: list[bytes], *, in_lines: bool) -> Steps[bytes]:
    index = search.find(client, b"FT.EXPLAINCLI" if in_lines else b"FT.EXPLAIN", argv[1])
    text = yield from explain(index.schema, search.config, argv)
    return bulks(text.split(b"\n")) if in_lines else bulk(text)


@query_command(b"FT.SPELLCHECK", arity=-3, since="1.4.0", complexity="O(N) a word, N: terms of the index")
def ft_spellcheck(queries: FanoutQueries, search: Search, client: Client, argv: list[bytes]) -> bytes | Block:
    """Suggests corrections for the words of a query that no document has."""
    return queries.answer(client, argv, partial(SpellCheckQuery, search, client))


@query_command(b"FT.TAGVALS", "dangerous", arity=-3, since="1.0.0", complexity="O(N), N: values")
def ft_tagvals(queries: FanoutQueries, search: Search, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns the distinct values of a TAG field."""
    return queries.answer(client, argv, partial(TagValuesQuery, search, client))
