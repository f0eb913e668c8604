"""The configuration of Redis's modules. The lines are composed from its documentation."""

from pathlib import Path
from typing import Any

import pytest

from node.app.node import Node
from node.config.config import Config
from node.config.file import CommandLine, ConfigFileError, load
from node.modules.loader import ModuleError, read
from propagated import on_propagated

STOCK = b"""
loadmodule ./modules/redisbloom/redisbloom.so INITIAL_SIZE 400 CF_MAX_EXPANSIONS 8
loadmodule ./modules/redisearch/redisearch.so MAXSEARCHRESULTS -1 NOGC MINPREFIX 1
loadmodule ./modules/redisjson/rejson.so
loadmodule ./modules/redistimeseries/redistimeseries.so DUPLICATE_POLICY LAST
search-workers 4
search-min-stem-len 4
ts-compaction-policy ""
bf-error-rate 0.001
"""
DEFAULTS = {
    "bf-error-rate": 0.001, "bf-initial-size": 7, "bf-expansion-factor": 3, "cf-initial-size": 64,
    "cf-bucket-size": 4, "cf-max-iterations": 5, "cf-expansion-factor": 2, "ts-retention-policy": 90,
    "ts-duplicate-policy": "last", "ts-chunk-size-bytes": 64, "ts-ignore-max-time-diff": 2,
    "ts-ignore-max-val-diff": 0.1,
}  # fmt: skip
CUCKOO = "CF.RESERVE k 64 BUCKETSIZE 4 MAXITERATIONS 5 EXPANSION 2"
SERIES = "RETENTION 90 DUPLICATE_POLICY LAST CHUNK_SIZE 64 IGNORE 2 0.1"


def test_the_arguments_of_built_in_modules_become_directives() -> None:
    startup = load(CommandLine(options=STOCK))
    expected = {
        b"bf-initial-size": b"400", b"cf-max-expansions": b"8", b"search-max-search-results": b"2147483648",
        b"search-min-prefix": b"1", b"ts-duplicate-policy": b"last", b"bf-error-rate": b"0.001",
    }  # fmt: skip
    assert not startup.others
    assert sorted(startup.config.without_effect) == ["search-no-gc", "search-workers"]
    again = load(CommandLine(options=startup.config.rewritten(b"")))
    assert dict(startup.config.get(expected)) == dict(again.config.get(expected)) == expected


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (b"loadmodule redistimeseries.so COMPACTION_POLICY max:1m:1h", "TS.CREATERULE"),
        (b"loadmodule redisearch.so NOSUCH 1", "no setting 'NOSUCH'"),
        (b"loadmodule redisearch.so TIMEOUT", "needs a value"),
        (b"search-ext-load x.so", "remove this setting"),
        (b"bf-error-rate nan", "finite"),
        (b"bf-error-rate 1", "less than 1"),
        (b"ts-chunk-size-bytes 50", "multiple of 8"),
    ],
)
def test_what_cannot_take_effect_is_refused(line: bytes, reason: str) -> None:
    with pytest.raises(ConfigFileError, match=reason):
        load(CommandLine(options=line))


@pytest.mark.parametrize(("name", "reason"), [("rejson.so", "built in"), ("redisgears.so", "in Python")])
def test_a_compiled_module_is_not_run_as_python(name: str, reason: str) -> None:
    with pytest.raises(ModuleError, match=reason):
        read(Path(name))


@pytest.mark.parametrize(
    ("line", "explicit"),
    [
        ("BF.ADD k a", "BF.RESERVE k 0.001 7 EXPANSION 3|BF.ADD k a"),
        ("BF.MADD k a b", "BF.RESERVE k 0.001 7 EXPANSION 3|BF.MADD k a b"),
        ("BF.RESERVE k 0.5 9", "BF.RESERVE k 0.25 9 EXPANSION 3"),
        ("BF.RESERVE k 0.1 9 NONSCALING", "BF.RESERVE k 0.1 9 NONSCALING"),
        ("CF.RESERVE k 64", CUCKOO),
        ("CF.ADD k a", f"{CUCKOO}|CF.ADD k a"),
        ("CF.INSERTNX k ITEMS a a", f"{CUCKOO}|CF.ADD k a"),
        ("TS.CREATE k", f"TS.CREATE k {SERIES}"),
        ("TS.ADD k 1 2 LABELS a b", f"TS.ADD k 1 2 {SERIES} LABELS a b"),
        ("TS.INCRBY k 2 TIMESTAMP 1 UNCOMPRESSED", f"TS.ADD k 1 2 UNCOMPRESSED {SERIES}"),
    ],
)
def test_defaults_take_effect_and_are_propagated(node: Node, client: Any, line: str, explicit: str) -> None:
    stream: list[list[bytes]] = []
    on_propagated(node, lambda _db, argv: stream.append(argv))
    client.call("CONFIG", "SET", *(each for pair in DEFAULTS.items() for each in pair))
    client.call(*line.split())
    created = client.call("DUMP", "k")
    client.call("CONFIG", "SET", *(each for pair in Config().get(map(str.encode, DEFAULTS)) for each in pair))
    for commands in (stream.copy(), map(str.split, explicit.split("|"))):
        client.call("DEL", "k")
        for argv in commands:
            client.call(*argv)
        assert client.call("DUMP", "k") == created


def test_a_cuckoo_filter_stops_where_redis_does(client: Any) -> None:
    client.call("CF.RESERVE", "k", 4)
    replies = [client.raw("CF.ADD", "k", item) for item in range(200)]
    assert replies[-1] == b"-Maximum expansions reached\r\n"
    assert client.call("CF.INFO", "k")[5] == 32
    client.call("CONFIG", "SET", "cf-max-expansions", 33)
    assert client.call("CF.ADD", "k", "more") == 1


def test_the_defaults_of_queries(client: Any) -> None:
    client.call("FT.CREATE", "i", "SCORE", 0.5, "SCHEMA", "t", "TEXT")
    client.call("HSET", "d", "t", "word")
    assert client.call("FT.SEARCH", "i", "w*") == [0]
    client.call("CONFIG", "SET", "search-min-prefix", 1, "search-default-scorer", "DOCSCORE")
    assert client.call("FT.SEARCH", "i", "w*", "NOCONTENT", "WITHSCORES") == [1, b"d", b"0.5"]
