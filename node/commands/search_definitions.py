"""The commands that define indexes, aliases, synonyms and dictionaries, and FT.INFO and FT.CONFIG."""

from collections.abc import Callable, Sequence
from functools import partial

from node.acl.service import Acl
from node.base.errors import CommandError
from node.client.blocks import Block
from node.client.client import Client
from node.client.registry import Clients
from node.commands.search import query_command
from node.config.config import Config
from node.config.redis_modules import from_older_form
from node.config.table import FT_CONFIG_NAMES
from node.fanout.service import FanoutQueries
from node.registry.spec import ADMIN, DENYOOM, READONLY, WRITE, Flag, HandlerT, Route, command
from node.resp.encode import OK, array, bulk, bulks, simple, status
from node.search.catalog.changing import DefinitionChange
from node.search.glide import encoder_for
from node.search.query.info import InfoQuery
from node.search.service import Search


def _declare_change(
    name: bytes, arity: int, since: str, summary: str, flags: int = DENYOOM, categories: Sequence[str] = ()
) -> None:
    def change(
        queries: FanoutQueries,
        search: Search,
        acl: Acl,
        clients: Clients,
        client: Client,
        argv: list[bytes],
    ) -> bytes | Block:
        return DefinitionChange(
            name, queries=queries, search=search, acl=acl, clients=clients, client=client, argv=argv
        ).run()

    change.__doc__ = summary
    command(
        name, arity=arity, group="module", since=since, flags=WRITE | Flag.MODULE | flags, waits=True,
        categories=["search", *categories], needs=(FanoutQueries, Search, Acl, Clients),
        complexity="O(N), N: size of the definition, and any documents that are deleted",
        route=Route.ONE_NODE if flags & ADMIN else Route.SESSION,
    )(change)  # fmt: skip


_declare_change(b"FT.CREATE", -5, "1.0.0", "Creates an index of hashes or JSON documents.")
_declare_change(b"FT.ALTER", -6, "1.0.0", "Adds fields to an index.")
_declare_change(
    b"FT.DROPINDEX", -2, "2.0.0", "Removes an index, and with DD its documents.", 0, ["dangerous"]
)
_declare_change(
    b"FT.DROP", -2, "1.0.0", "Removes an index, and without KEEPDOCS its documents.", 0, ["dangerous"]
)
_declare_change(b"FT.ALIASADD", 3, "1.0.0", "Gives an index another name.")
_declare_change(b"FT.ALIASUPDATE", 3, "1.0.0", "Adds an alias, or moves it to another index.")
_declare_change(b"FT.ALIASDEL", 2, "1.0.0", "Removes an alias.", 0)
_declare_change(b"FT.SYNUPDATE", -4, "1.2.0", "Adds terms to a group of synonyms.")
_declare_change(b"FT.DICTADD", -3, "1.4.0", "Adds words to a dictionary; returns how many were new.")
_declare_change(b"FT.DICTDEL", -3, "1.4.0", "Removes words from a dictionary; returns how many it had.", 0)
_declare_change(b"FT._MERGE", -2, "8.8.0", "Internal: merges definitions as a cluster's AOF has them.", ADMIN)


def _listing(name: bytes, arity: int, since: str, *categories: str) -> Callable[[HandlerT], HandlerT]:
    return command(
        name, arity=arity, group="module", since=since, flags=READONLY | Flag.MODULE, waits=True,
        categories=["search", *categories], needs=(FanoutQueries, Search), complexity="O(N), N: items",
        route=Route.FANOUT,
    )  # fmt: skip


@_listing(b"FT._LIST", 1, "2.0.0", "admin")
def ft_list(queries: FanoutQueries, search: Search, client: Client, _argv: list[bytes]) -> bytes | Block:
    """Returns the names of all indexes."""
    return queries.when_current(
        client, lambda: encoder_for(client).set([*map(status, sorted(search.indexes))])
    )


@_listing(b"FT._NAMES", 1, "8.8.0", "admin")
def ft_names(queries: FanoutQueries, search: Search, client: Client, _argv: list[bytes]) -> bytes | Block:
    """Internal: returns all aliases, each with its index, and the names of all dictionaries."""

    def reply() -> bytes:
        aliases = ([alias, name] for name, index in search.indexes.items() for alias in index.schema.aliases)
        return array([array([*map(bulks, sorted(aliases))]), bulks(sorted(search.dictionaries))])

    return queries.when_current(client, reply)


@_listing(b"FT.ALIASLIST", 2, "8.10.0")
def ft_aliaslist(queries: FanoutQueries, search: Search, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns the aliases of an index."""

    def reply() -> bytes:
        schema = search.find(client, b"FT.ALIASLIST", argv[1], by_alias=False).schema
        return client.reply.set_of_bulks(sorted(schema.aliases))

    return queries.when_current(client, reply)


@_listing(b"FT.SYNDUMP", 2, "1.2.0")
def ft_syndump(queries: FanoutQueries, search: Search, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns the terms that have synonyms, each with its groups."""

    def reply() -> bytes:
        synonyms = search.find(client, b"FT.SYNDUMP", argv[1]).schema.synonyms
        return client.reply.map([(bulk(term), bulks(groups)) for term, groups in synonyms.items()])

    return queries.when_current(client, reply)


@_listing(b"FT.DICTDUMP", 2, "1.4.0")
def ft_dictdump(queries: FanoutQueries, search: Search, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns the words of a dictionary."""
    return queries.when_current(
        client, lambda: client.reply.set_of_bulks(sorted(search.dictionaries.get(argv[1], ())))
    )


@query_command(b"FT.INFO", arity=-2, since="1.0.0", complexity="O(N), N: fields")
def ft_info(queries: FanoutQueries, search: Search, client: Client, argv: list[bytes]) -> bytes | Block:
    """Returns the definition of an index, and its statistics."""
    return queries.answer(client, argv, partial(InfoQuery, search, client))


@command(
    b"FT.CONFIG", arity=-3, group="module", since="1.0.0", flags=READONLY | Flag.MODULE | Flag.NOSCRIPT,
    categories=["search", "admin"], needs=(Config, Acl), complexity="O(1)", route=Route.SESSION,
)  # fmt: skip
def ft_config(config: Config, acl: Acl, client: Client, argv: list[bytes]) -> bytes:
    """Reads or changes a search directive of this node by its older name."""
    action, option = argv[1].upper(), argv[2].upper()
    if (action, len(argv)) == (b"SET", 4):
        if option not in FT_CONFIG_NAMES:
            raise CommandError(b"Invalid option")
        config_set = acl.catalog.find(b"CONFIG|SET")
        assert config_set is not None
        if refusal := acl.refusal(client, config_set, [b"CONFIG", b"SET", FT_CONFIG_NAMES[option], argv[3]]):
            raise CommandError(refusal)
        value = from_older_form(FT_CONFIG_NAMES[option], argv[3])
        config.set_many([(FT_CONFIG_NAMES[option], value)], allow_protected=False, is_loading=False)
        return OK
    if (action, len(argv)) != (b"GET", 3):
        raise CommandError(b"ERR FT.CONFIG takes GET option, or SET option value")
    pairs = [
        (simple(name), bulk(value))
        for name, directive in FT_CONFIG_NAMES.items()
        if option in (name, b"*")
        for _, value in config.get([directive])
    ]
    return client.reply.map(pairs) if client.protocol == 3 else array([*map(array, pairs)])
