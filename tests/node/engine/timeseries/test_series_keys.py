"""What generic commands do to time series, their rules and the index of labels; effects; limits."""

import random
from collections.abc import Callable
from itertools import pairwise
from typing import Any

import pytest

from node.engine.core.memory import counted_bytes
from propagated import on_propagated


def run(client: Any, *lines: str) -> Any:
    return [client.call(*line.split()) for line in lines][-1]


def info(client: Any, key: str) -> dict[bytes, Any]:
    reply = client.call("TS.INFO", key)
    return dict(zip(reply[::2], reply[1::2], strict=True))


def links(client: Any, key: str) -> tuple[bytes | None, list[bytes]]:
    fields = info(client, key)
    return fields[b"sourceKey"], [rule[0] for rule in fields[b"rules"]]


@pytest.fixture
def ruled(client: Any) -> Any:
    run(client, "TS.CREATE s", "TS.CREATE t", "TS.CREATERULE s t AGGREGATION sum 10", "TS.MADD s 1 1 s 2 2")
    return client


def test_a_rule_follows_renamed_keys(ruled: Any) -> None:
    run(ruled, "RENAME s s2", "RENAMENX t t2", "TS.ADD s2 10 5")
    assert (links(ruled, "s2"), links(ruled, "t2")) == ((None, [b"t2"]), (b"s2", []))
    assert run(ruled, "TS.RANGE t2 - + LATEST") == [[0, b"3"], [10, b"5"]]


@pytest.mark.parametrize(
    "removal", ["DEL {}", "PEXPIRE {} 1", "MOVE {} 1", "SET {} x", "COPY other {} REPLACE"]
)
@pytest.mark.parametrize("key", "st")
def test_a_rule_ends_with_either_key(
    ruled: Any, advance: Callable[[int], None], removal: str, key: str
) -> None:
    run(ruled, "TS.CREATE other", removal.format(key))
    advance(2)
    assert links(ruled, "t" if key == "s" else "s") == (None, [])
    run(ruled, f"DEL {key}", f"TS.CREATE {key}", "TS.ADD s 10 1", "TS.ADD s 20 1")
    assert run(ruled, "TS.RANGE t - + LATEST") == []
    assert run(ruled, "TS.CREATERULE s t AGGREGATION max 10") == b"OK"
    assert links(ruled, "s") == (None, [b"t"])


def test_a_series_under_another_name_has_no_rules(ruled: Any) -> None:
    run(ruled, "COPY s copy")
    ruled.call("RESTORE", "restored", 0, run(ruled, "DUMP s"))
    for key in ("copy", "restored"):
        run(ruled, f"RENAME {key} s", "TS.ADD s 30 1")
        assert links(ruled, "s") == links(ruled, "t") == (None, [])


def test_a_rename_does_not_revive_a_rule(ruled: Any) -> None:
    run(ruled, "DEL t", "TS.CREATE t", "TS.CREATE u", "TS.CREATERULE u t AGGREGATION min 5", "RENAME s u")
    assert links(ruled, "u") == links(ruled, "t") == (None, [])
    run(ruled, "TS.CREATERULE u t AGGREGATION min 5", "RENAME u t")
    assert links(ruled, "t") == (None, [])


@pytest.mark.parametrize("order", ["st", "ts"])
def test_a_rule_survives_dump_and_restore_in_any_order(ruled: Any, order: str) -> None:
    dumps = {key: ruled.call("DUMP", key) for key in order}
    run(ruled, "FLUSHALL")
    for key, payload in dumps.items():
        ruled.call("RESTORE", key, 0, payload)
    assert run(ruled, "TS.ADD s 10 1", "TS.RANGE t - +") == [[0, b"3"]]


def test_retention_frees_chunks_and_spares_the_targets(client: Any) -> None:
    run(
        client,
        "TS.CREATE s RETENTION 50 CHUNK_SIZE 48",
        "TS.CREATE t",
        "TS.CREATERULE s t AGGREGATION count 1000",
    )
    client.call("TS.MADD", *[part for time in range(2500) for part in ("s", time, time / 7)])
    fields = info(client, "s")
    assert (fields[b"totalSamples"], fields[b"firstTimestamp"]) == (51, 2449)
    assert fields[b"chunkCount"] < 20
    assert run(client, "TS.DEL s - +") == 51
    assert run(client, "TS.RANGE s - +") == []
    assert run(client, "TS.RANGE t - +") == [[0, b"1000"], [1000, b"1000"]]


CHANGES = {
    "TS.CREATE s DUPLICATE_POLICY LAST IGNORE 5 1": ["s ts.create"],
    "TS.ADD t 1 1": ["t ts.add"],
    "TS.ALTER t LABELS a b": ["t ts.alter"],
    "TS.CREATERULE s t AGGREGATION sum 10": ["s ts.createrule:src", "t ts.createrule:dest"],
    "TS.MADD s 11 1 nothing 1 1": ["s ts.add"],
    "TS.ADD s 12 1.5": [],
    "TS.INCRBY s 5 TIMESTAMP 20": ["t ts.add:dest", "s ts.incrby"],
    "TS.DECRBY s 5 TIMESTAMP 21": ["s ts.decrby"],
    "TS.DEL s 0 5": [],
    "TS.DEL s 21 21": ["s ts.del"],
    "TS.DELETERULE s t": ["s ts.deleterule:src", "t ts.deleterule:dest"],
}


def creation(key: str, rest: str = "block IGNORE 0 0") -> str:
    return f"TS.CREATE {key} RETENTION 0 CHUNK_SIZE 4096 ENCODING COMPRESSED DUPLICATE_POLICY {rest}"


SPELLED_OUT = {
    "TS.CREATE s DUPLICATE_POLICY LAST IGNORE 5 1": [creation("s", "last IGNORE 5 1")],
    "TS.ADD t 1 1": ["MULTI", creation("t"), "TS.ADD t 1 1", "EXEC"],
}


def test_changes_are_notified_and_propagated(client: Any, new_client: Any) -> None:
    run(client, "CONFIG SET notify-keyspace-events Kd")
    listener, propagated = new_client(), list[str]()
    run(listener, "PSUBSCRIBE *")
    on_propagated(client.node, lambda _db, args: propagated.append(b" ".join(args).decode()))
    for line, events in CHANGES.items():
        propagated.clear()
        listener.transport.sent = b""
        run(client, line)
        words = listener.transport.sent.decode().split()
        heard = [
            f"{word[-1]} {words[at + 2]}" for at, word in enumerate(words) if word.startswith("__keyspace")
        ]
        assert (heard, propagated) == (events, SPELLED_OUT.get(line, [line]) if events else [])


def test_the_current_time_is_propagated_as_a_number(client: Any) -> None:
    propagated, now = list[str](), client.node.clock.now_ms
    on_propagated(client.node, lambda _db, args: propagated.append(b" ".join(args).decode()))
    run(
        client,
        "TS.ADD a * 1 LABELS x *",
        "TS.INCRBY * 1 LABELS x *",
        "TS.DECRBY a 1 TIMESTAMP *",
        "TS.MADD * 5 1 a * 2",
    )
    assert propagated == [
        *("MULTI", f"{creation('a')} LABELS x *", f"TS.ADD a {now} 1 LABELS x *", "EXEC"),
        *("MULTI", f"{creation('*')} LABELS x *", f"TS.INCRBY * 1 TIMESTAMP {now} LABELS x *", "EXEC"),
        f"TS.DECRBY a 1 TIMESTAMP {now}",
        f"TS.MADD * 5 1 a {now} 2",
    ]


def _passes(labels: dict[str, str], text: str) -> bool:
    name, _, values = text.partition("=")
    is_in = labels.get(name.rstrip("!"), "") in values.strip("()").split(",")
    return is_in != name.endswith("!")


@pytest.mark.parametrize("seed", range(5))
def test_queries_find_the_series_that_the_database_has(client: Any, advance: Any, seed: int) -> None:
    rng, keys = random.Random(seed), [f"k{number}" for number in range(8)]
    filters = ["a=1", "a!=2", "b=", "b!=", "b=(1,3)", "c!=(1,2)", "c=(2,2,9)"]
    for _ in range(150):
        key, other = rng.sample(keys, 2)
        labels = " ".join(f"{name} {rng.randrange(1, 4)}" for name in rng.sample("abc", rng.randrange(4)))
        lines = [f"TS.ADD {key} 1 1 LABELS {labels}"] * 9 + [
            *(f"TS.ALTER {key} LABELS {labels}", f"RENAME {key} {other}", f"COPY {key} {other} REPLACE"),
            *(f"COPY {key} {key} DB 1", f"MOVE {key} {rng.randrange(2)}", f"UNLINK {key}", f"SET {key} x"),
            *(
                f"PEXPIRE {key} 2",
                "SWAPDB 0 1",
                f"SELECT {rng.randrange(2)}",
                rng.choice(("FLUSHDB ASYNC", "PING")),
            ),
        ]
        client.raw(*rng.choice(lines).split())
        if rng.random() < 0.1 and (payload := client.call("DUMP", key)):
            client.call("RESTORE", other, 0, payload, "REPLACE")
        advance(1)
        asked = [rng.choice(("a=1", "a=(1,2,3)", "c=(2,2,9)")), *rng.sample(filters, rng.randrange(3))]
        found = client.call("TS.QUERYINDEX", *asked)
        assert [entry[0] for entry in client.call("TS.MGET", "LATEST", "FILTER", *asked)] == found
        stored = {
            key.encode(): {name.decode(): value.decode() for name, value in info(client, key)[b"labels"]}
            for key in keys
            if client.call("TYPE", key) == b"TSDB-TYPE"
        }
        assert found == [
            key for key, labels in stored.items() if all(_passes(labels, each) for each in asked)
        ]


def test_only_the_first_label_of_a_name_counts(client: Any) -> None:
    assert run(client, "TS.CREATE k LABELS a 1 a 1 a 2", "TS.QUERYINDEX a=(1,2)") == [b"k"]
    assert run(client, "TS.QUERYINDEX a=2") == []


def test_labels_may_be_named_like_keywords(client: Any) -> None:
    run(client, "TS.ADD k 1 2 LABELS count filter IGNORE 1 2")
    reply = run(client, "TS.MRANGE - + SELECTED_LABELS count FILTER count=filter GROUPBY count REDUCE count")
    assert reply == [[b"count=filter", [[b"count", b"filter"]], [[1, b"1"]]]]
    assert info(client, "k")[b"ignoreMaxTimeDiff"] == 1


def test_queries_respect_permissions_for_keys(client: Any) -> None:
    run(client, "TS.ADD mine 1 1 LABELS a 1 b 1", "TS.ADD other 1 1 LABELS a 1")
    run(client, "ACL SETUSER u on >p +@timeseries %R~mine %W~other (+get ~*)", "AUTH u p")
    assert run(client, "TS.QUERYINDEX a=1") == [b"mine"]
    assert run(client, "TS.MGET FILTER b=1") == [[b"mine", [], [1, b"1"]]]
    assert client.error("TS.MGET", "FILTER", "a=1").startswith("NOPERM")
    assert client.error("TS.MRANGE", "-", "+", "FILTER", "a=1").startswith("NOPERM")


def test_queries_run_in_transactions_and_scripts(client: Any) -> None:
    assert run(client, "MULTI", "TS.CREATE k LABELS a 1", "TS.QUERYINDEX a=1", "EXEC")[1] == [b"k"]
    assert client.call("EVAL", "return redis.call('TS.MGET', 'FILTER', 'a=1')", 0) == [[b"k", [], []]]


@pytest.mark.usefixtures("nothing_waits")
def test_memory_is_reported_and_freed(client: Any) -> None:
    def fill() -> None:
        for number in range(300):
            run(client, f"TS.ADD {{k}}{number} 1 1 LABELS a 1 b {number}")
        client.call("TS.MADD", *[part for time in range(2, 5000) for part in ("{k}0", time, time / 7)])
        run(client, "TS.MRANGE - + FILTER a=1 GROUPBY a REDUCE sum")

    fill()
    assert 30_000 < run(client, "MEMORY USAGE {k}0") < 50_000
    emptied = []
    for _ in range(4):
        run(client, "FLUSHALL SYNC")
        emptied.append(counted_bytes())
        fill()
    assert min(after - before for before, after in pairwise(emptied)) < 16 * 300  # statistics grow too


def test_labels_and_their_values_are_listed_once(client: Any) -> None:
    run(client, "SELECT 1", "TS.CREATE elsewhere LABELS far 1", "SELECT 0", "TS.CREATE bare")
    assert run(client, "TS.QUERYLABELS LABELS") == []
    for number in range(1500):  # more than one step
        run(client, f"TS.CREATE k{number} LABELS n {number} odd {number % 2} only{number % 2} x")
    assert run(client, "TS.QUERYLABELS LABELS") == [b"n", b"odd", b"only0", b"only1"]
    assert run(client, "TS.QUERYLABELS labels filter odd=1 n!=1") == [b"n", b"odd", b"only1"]
    assert run(client, "TS.QUERYLABELS VALUES n") == sorted(b"%d" % number for number in range(1500))
    assert run(client, "TS.QUERYLABELS VALUES only0 FILTER odd=1") == []
    client.call("HELLO", 3)
    assert client.raw("TS.QUERYLABELS", "VALUES", "only0") == b"~1\r\n$1\r\nx\r\n"


def test_excludeempty_leaves_out_series_without_rows(client: Any) -> None:
    run(
        client, "TS.ADD a 5 1 LABELS x 1", "TS.ADD b 1 2 LABELS x 1", "TS.ADD b 9 2", "TS.CREATE c LABELS x 1"
    )
    expected = {
        "- +": [b"a", b"b"], "4 6 WITHLABELS": [b"a"], "- + FILTER_BY_VALUE 2 2": [b"b"], "20 30": [],
        "4 6 AGGREGATION max 1 EMPTY": [b"a", b"b"],
    }  # fmt: skip
    for options, keys in expected.items():
        for name in ("TS.MRANGE", "TS.MREVRANGE"):
            kept = [entry for entry in run(client, f"{name} {options} FILTER x=1") if entry[0] in keys]
            assert run(client, f"{name} {options} EXCLUDEEMPTY FILTER x=1") == kept


REFUSED = {
    "TS.RANGE k - + AGGREGATION count 1 EMPTY": "1000000 empty",
    "TS.MRANGE - + AGGREGATION count 1 EMPTY FILTER a=1 GROUPBY a REDUCE sum": "1000000 empty",
    "TS.RANGE k - + FILTER_BY_TS" + " 1" * 129: "at most 128",
    "TS.RANGE k - + AGGREGATION " + "min," * 16 + "min 1": "at most 16",
    "TS.RANGE k - + AGGREGATION min, 1": "Unknown aggregation",
    "TS.RANGE k - + EMPTY": "only be used with AGGREGATION",
    "TS.RANGE k - + COUNT": "syntax",
    "TS.QUERYINDEX" + " a=1" * 257: "at most 256",
    "TS.QUERYINDEX a=(1": "failed parsing",
    "TS.QUERYINDEX !=1": "failed parsing",
    "TS.QUERYLABELS VALUES": "takes LABELS",
    "TS.QUERYLABELS LABELS FILTER": "syntax",
    "TS.QUERYLABELS VALUES a a=1": "syntax",
    "TS.QUERYLABELS LABELS FILTER a!=1": "at least one matcher",
    "TS.MGET EXCLUDEEMPTY FILTER a=1": "syntax",
    "TS.MRANGE - + EXCLUDEEMPTY FILTER a=1 GROUPBY a REDUCE sum": "EXCLUDEEMPTY",
    "TS.MGET COUNT 1 FILTER a=1": "syntax",
    "TS.MRANGE - + FILTER a=1 GROUPBY a": "syntax",
    "TS.MRANGE - + AGGREGATION min,max 1 FILTER a=1 GROUPBY a REDUCE sum": "several aggregators",
    "TS.ADD new 1 1 CHUNK_SIZE 1048584": "CHUNK_SIZE",
    "TS.ADD new 1 1 WHAT 1": "syntax",
    "TS.ADD new 9223372036854775808 1": "invalid timestamp",
    "TS.CREATE new LABELS" + " a 1" * 1025: "at most 1024",
    "TS.INCRBY new 1 LABELS a": "LABELS",
    "TS.ALTER k RETENTION 5 ENCODING COMPRESSED": "syntax",
    "TS.ALTER k LABELS b (1)": "LABELS",
}


def test_bad_requests_change_nothing(client: Any) -> None:
    run(client, "TS.ADD k 0 1 LABELS a 1", f"TS.ADD k {2**62} 1")
    before = run(client, "DUMP k")
    for line, error in REFUSED.items():
        assert error in client.error(*line.split()), line
    assert (run(client, "DUMP k"), run(client, "DBSIZE")) == (before, 1)
    assert len(run(client, "TS.RANGE k - + COUNT 3 AGGREGATION count 1 EMPTY")) == 3


@pytest.mark.parametrize(
    ("command", "options"),
    [
        ("TS.ADD {} 1 2", "ON_DUPLICATE sum"),
        ("TS.ADD {} 1 2", "IGNORE 5 0.5 on_duplicate sum"),
        ("TS.ADD {} 1 2", "UNCOMPRESSED DUPLICATE_POLICY sum"),
        ("TS.ADD {} 1 2", "RETENTION 9 DUPLICATE_POLICY sum"),
        ("TS.INCRBY {} 2", "TIMESTAMP 1"),
        ("TS.INCRBY {} 2", "ENCODING UNCOMPRESSED TIMESTAMP 1"),
        ("TS.INCRBY {} 2", "CHUNK_SIZE 64 TIMESTAMP 1"),
    ],
)
def test_options_may_follow_labels(client: Any, command: str, options: str) -> None:
    labels = "LABELS retention 30 ENCODING utf8 kind ON_DUPLICATE ignore 1 compressed yes"
    for _ in range(2):
        client.call(*f"{command.format('a')} {options} {labels}".split())
        client.call(*f"{command.format('b')} {labels} {options}".split())
    assert float(client.call("TS.GET", "b")[1]) == 4
    assert client.call("TS.INFO", "a") == client.call("TS.INFO", "b")
    assert len(client.call("TS.MGET", "WITHLABELS", "FILTER", "retention=30")[1][1]) == 5
