"""Nodes exchange no parts of a query that they would read differently."""

from __future__ import annotations

import msgpack

TAG = r'@g:{"c:\tmp"}'
VECTOR = ("VSIM", "@v", "$v", "PARAMS", 2, "v", "a")
CHANGED = (
    ("FT.SEARCH", "i", TAG, "DIALECT", 2),
    ("FT.AGGREGATE", "i", TAG, "DIALECT", 2),
    ("FT.PROFILE", "i", "SEARCH", "QUERY", TAG, "DIALECT", 2),
    ("FT.HYBRID", "i", "SEARCH", TAG, *VECTOR),
    ("TS.MRANGE", "-", "+", "SELECTED_LABELS", "x", "EXCLUDEEMPTY", "FILTER", "x=1"),
)
UNCHANGED = (
    ("FT.SEARCH", "i", r'@g:{"c\:\\tmp"}', "DIALECT", 2),
    ("TS.MGET", "SELECTED_LABELS", "x", "EXCLUDEEMPTY", "FILTER", "x=1"),
)


def test_only_a_query_with_a_new_meaning_needs_upgraded_nodes(cluster):
    client, shard = cluster.connect(0), cluster.admins[1]
    schema = "g TAG v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2"
    assert client.ask("FT.CREATE", "i", "SCHEMA", *schema.split()) == b"OK"
    _, threshold = shard.ask("CONFIG", "GET", "slowlog-log-slower-than")
    shard.ask("CONFIG", "SET", "slowlog-log-slower-than", 0)
    for query in CHANGED + UNCHANGED:
        assert isinstance(client.ask(*query), list), query
        logged = (entry[3] for entry in shard.ask("SLOWLOG", "GET"))
        name, part, wanted, *rest = next(
            each for each in logged if each[:2] == [query[0].encode(), b"SHOAL-PART"]
        )
        fields = msgpack.unpackb(wanted) if wanted else []
        assert (len(fields) > 3) == (query in CHANGED), query  # 0.11 refuses more than three
        reply = shard.ask(name, part, msgpack.packb(fields[:3]) if fields else b"", *rest)  # as 0.11 asks
        assert str(reply).startswith("-ERR A primary runs another version") == (query in CHANGED), query
    shard.ask("CONFIG", "SET", "slowlog-log-slower-than", threshold)
