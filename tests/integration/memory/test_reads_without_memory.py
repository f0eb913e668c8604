"""Reads and deletions work on large values without a copy, or get an error. They never end the node."""

import json
import socket
from contextlib import ExitStack, suppress

import pytest

from address_space import room_of
from waiting import wait_until

pytestmark = pytest.mark.cache_mode  # rewrites of an AOF would change how much memory is left

MB = 1 << 20
LONG = 40 * MB
COUNT = ("LIMIT", 0, 0, "TIMEOUT", 0)


@pytest.fixture
def node(ready_node):
    return ready_node("--save", "")


@pytest.fixture
def call(node):
    return node.connect().call


def short_of_memory(node):
    node.connect().call("MEMORY", "PURGE")
    return room_of(node.process.pid, 12 * MB)


def replies_unless_closed(client, count: int = 1) -> list:
    """The replies that arrive before the connection closes."""
    replies = []
    with suppress(EOFError):
        while len(replies) < count:
            replies.append(client.reply())
    return replies


def index_figure(call, *names: bytes):
    found = call("FT.INFO", "i")
    for name in names:
        found = found[found.index(name) + 1]
    return found


@pytest.mark.slow
def test_a_phrase_in_a_long_text_and_the_purge_of_its_words(node, call):
    call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
    call("HSET", "first", "t", "x z " * 200_000)
    call("HSET", "long", "t", "x " * 4_000_000 + "y z")
    call("HSET", "last", "t", "x y")
    with short_of_memory(node):
        assert call("FT.SEARCH", "i", '"x y"', *COUNT) == [2]
        assert call("FT.SEARCH", "i", "z x", "SLOP", 0, *COUNT) == [1]
        call("DEL", "first")
        wait_until(lambda: index_figure(call, b"num_records") == 4_000_004)
        assert call("FT.SEARCH", "i", '"x y"', *COUNT) == [2]
        assert call("FT.SEARCH", "i", '"x z"', *COUNT) == [0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("definition", "piece", "count"),
    [
        ("SCHEMA t TEXT", "x ", 4_000_000),
        pytest.param("SCHEMA t TEXT", "x", LONG, marks=pytest.mark.slow),
        ("SCHEMA t TAG", "x", LONG),
        pytest.param("SCHEMA t TEXT NOINDEX SORTABLE", "x", LONG, marks=pytest.mark.slow),
        ("FILTER exists(@t) SCHEMA", "x", LONG),
    ],
)
def test_a_key_that_cannot_be_indexed_again_is_a_failure(node, call, definition, piece, count):
    others = "n NUMERIC v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
    nearest = ("FT.SEARCH", "i", "*=>[KNN 5 @v $v]", "PARAMS", 2, "v", "1234", "NOCONTENT", "DIALECT", 2)
    call("FT.CREATE", "i", *definition.split(), *others.split())
    call("HSET", "long", "t", piece * count, "n", 1, "v", "1234")
    with short_of_memory(node):
        assert call("HDEL", "long", "n") == 1
        call("HSET", "short", "t", "some words", "v", "2345")
        assert call(*nearest) == [1, b"short"]
        assert index_figure(call, b"Index Errors", b"indexing failures") == 1
        assert b"too little memory" in index_figure(call, b"Index Errors", b"last indexing error")
        wait_until(lambda: index_figure(call, b"num_terms") <= 2)
    call("HSET", "long", "n", 2)
    assert call(*nearest)[0] == 2


@pytest.mark.parametrize("path", ["$.a", "$.a[*]"])
def test_a_long_array_is_indexed_wholly_or_not_at_all(node, call, path):
    call("FT.CREATE", "i", "ON", "JSON", "SCHEMA", path, "AS", "a", "TAG")
    call("JSON.SET", "k", "$", '{"a":[' + '"x",' * 1_000_000 + '"y"]}')
    with short_of_memory(node):
        assert call("JSON.DEL", "k", "$.a[0]") == 1
        assert call("FT.SEARCH", "i", "*", *COUNT) == [0]
        assert index_figure(call, b"Index Errors", b"indexing failures") == 1


def test_argrep_ignores_case_without_a_copy(node, call):
    call("ARSET", "k", 0, *("X" * size + "NeedleX" for size in (LONG, *range(65_528, 65_545))))
    with short_of_memory(node):
        assert call("ARGREP", "k", "-", "+", "MATCH", "nEEDLE", "NOCASE") == list(range(18))
        assert call("ARGREP", "k", "-", "+", "MATCH", "needles", "NOCASE") == []


@pytest.mark.parametrize(
    ("start", "piece", "end"),
    [
        ('"', "x", '"'),
        pytest.param('"é', "x", '"', marks=pytest.mark.slow),
        pytest.param('"', r"\n", '"', marks=pytest.mark.slow),
        ("[", "0.123456789,", "1]"),
        pytest.param("[", "1,", "1]", marks=pytest.mark.slow),
    ],
)
def test_a_filter_reads_attributes_in_place(node, call, start, piece, end):
    value = start + piece * (LONG // len(piece)) + end
    call("VADD", "k", "VALUES", 1, 1, "e", "SETATTR", f'{{"a":{value},"b":2}}')
    with short_of_memory(node):
        assert call("VSIM", "k", "ELE", "e", "FILTER", ".a and .b == 2", "NOTHREAD") == [b"e"]


def test_sort_of_a_long_element(node, call):
    call("RPUSH", "k", "x" * LONG)
    with short_of_memory(node):
        assert "converted into double" in str(call("SORT", "k"))
        for options in ("BY w*", "BY nosort GET w*", "BY nosort GET w* STORE new"):
            assert str(call("SORT", "k", *options.split())).startswith("OOM")
        assert call("DBSIZE") == 1


def test_a_difference_of_many_large_sets(node, call):
    call("EVAL", "for i = 1, 3e5 do redis.call('SADD', 'a', i) redis.call('SADD', 'b', i % 1e5) end", 0)
    with short_of_memory(node):
        assert str(call("SDIFF", "a", *"b" * 20)).startswith("OOM")
        assert call("SDIFF", "b", "a") == [b"0"]


@pytest.mark.slow
def test_an_intersection_of_many_small_sets(node, call):
    call("SADD", "k", *(f"m{number}" for number in range(128)))
    with short_of_memory(node):
        assert call("SINTERCARD", 8000, *"k" * 8000, "LIMIT", 5) == 5


def test_a_long_field_whose_expiry_stays_needs_no_room(node, call):
    call("HSET", "k", "f", bytes(LONG))
    with short_of_memory(node):
        assert call("HPERSIST", "k", "FIELDS", 1, "f") == [-1]
        assert call("HEXPIRE", "k", 999, "XX", "FIELDS", 1, "f") == [0]


def test_a_script_encodes_too_much(node, call):
    script = "local s, t = ('v'):rep(1e5), {} for i = 1, ARGV[1] do t[i] = s end return #cjson.encode(t)"
    size = call("EVAL", script, 0, 1)
    with short_of_memory(node):
        assert "not enough memory" in str(call("EVAL", script, 0, 400))
        assert call("EVAL", script, 0, 1) == size


@pytest.mark.slow
@pytest.mark.parametrize("members", [1, 200])
def test_a_long_member_takes_the_place_of_a_deleted_one(node, call, members):
    pairs, position = [(f"m{number}", number) for number in range(members)], members // 2
    call("JSON.SET", "k", "$", json.dumps({"in": dict(pairs) | {"long": "x" * LONG}}))
    with short_of_memory(node):
        assert call("JSON.DEL", "k", f"$.in.m{position}") == 1
    pairs[position] = "long", "x" * LONG
    is_equal = list(json.loads(call("JSON.GET", "k", ".in")).items()) == pairs
    assert is_equal
    assert call("JSON.DEL", "k", "$.in.long") == 1
    assert call("MEMORY", "USAGE", "k") < 10_000


def test_a_long_sort_key_or_group(node, call):
    call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "SORTABLE")
    call("HSET", "k", "t", "x" * LONG)
    call("TS.CREATE", "series", "LABELS", "a", 1, "b", "x" * LONG)
    with short_of_memory(node):
        for request in (
            "FT.SEARCH i * SORTBY t NOCONTENT",
            "FT.SEARCH i xx* NOCONTENT",
            "TS.MRANGE - + FILTER a=1 GROUPBY b REDUCE sum",
        ):
            assert str(call(*request.split())).startswith("OOM"), request


def test_a_time_series_with_a_large_chunk_size(node, call):
    call("TS.CREATE", "k", "CHUNK_SIZE", MB, "LABELS", "a", 1)
    call("TS.CREATE", "target")
    call("TS.CREATERULE", "k", "target", "AGGREGATION", "var.p", 10**7)
    call("EVAL", "for i = 1, 15e5 do redis.call('TS.ADD', 'k', i, 1e9) end", 0)
    with short_of_memory(node):
        assert call("TS.GET", "target", "LATEST") == [0, b"0"]
        assert len(call("TS.RANGE", "k", 1, 2)) == 2
        assert len(call("TS.MRANGE", 1, 2, "FILTER", "a=1", "GROUPBY", "a", "REDUCE", "sum")) == 1
        call("TS.ALTER", "k", "CHUNK_SIZE", 4096)
        assert call("TS.DEL", "k", 1, 2) == 2
        assert call("TS.ADD", "k", 10**6, 1, "ON_DUPLICATE", "LAST") == 10**6
        assert call("TS.INFO", "k")[1] == 1_499_998


def test_a_long_number(node, call):
    call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC", "other", "NUMERIC")
    call("HSET", "k", "n", "1.5" + "0" * LONG, "other", 1)
    with short_of_memory(node):
        assert call("HDEL", "k", "other") == 1
        assert call("FT.SEARCH", "i", "@n:[1.5 1.5]", *COUNT) == [1]


@pytest.mark.slow
@pytest.mark.parametrize("is_field", [False, True])
def test_a_long_name_expires(ready_node, is_field):
    options = ("--appendonly", "yes", "--auto-aof-rewrite-percentage", "0", "--repl-diskless-sync-delay", "0")
    node = ready_node("--save", "", "--enable-debug-command", "yes", *options)
    call, replica, name = node.connect().call, ready_node("--save", "").connect().call, "x" * LONG
    replica("REPLICAOF", "127.0.0.1", node.port)
    wait_until(lambda: b"master_link_status:up" in replica("INFO", "replication"))
    call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    call(*(("HSETEX", "k", "PX", 1, "FIELDS", 2, name, 1, "f", 1) if is_field else ("SET", name, 1, "PX", 1)))
    call("SET", "other", bytes(12 * MB))  # so that the backlog lets go of the name
    wait_until(lambda: replica("DBSIZE") == 2)
    with short_of_memory(node):
        call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
        wait_until(lambda: call("DBSIZE") == replica("DBSIZE") == 1)


def test_a_high_count(node, call):
    fill = """for i = 1, 4e5 do redis.call('HSET', 'h', i, 1) end
        for i = 1, 6e4 do redis.call('FT.SUGADD', 's', 'a' .. i, 1) end
        for i = 1, 4e4 do redis.call('VADD', 'v', 'VALUES', 2, i, i % 77, i, 'M', 4, 'EF', 4) end"""
    call("EVAL", fill, 0)
    with short_of_memory(node):
        for request in ("HRANDFIELD h", "FT.SUGGET s a MAX", "VSIM v ELE 1 COUNT"):
            assert str(call(*request.split(), 70_000)).startswith("OOM not enough memory"), request
            assert len(call(*request.split(), 1)) == 1


def test_sets_that_overlap_need_room_only_for_the_result(node, call):
    call("EVAL", "for i = 1, 12e4 do redis.call('SADD', 'a', i) redis.call('SADD', 'b', i % 4e4) end", 0)
    call("SADD", "long", *(b"%d" % number + bytes(MB) for number in range(60)))
    with room_of(node.process.pid, 48 * MB):
        assert call("SUNIONCARD", 20, *"b" * 20) == 40_000
        assert call("SUNIONSTORE", "new", *"b" * 20) == 40_000
        assert call("ZUNIONSTORE", "new", 20, *"b" * 20) == 40_000
        assert call("SDIFFSTORE", "new", "a", *"b" * 20) == 80_001
        assert call("SINTERSTORE", "new", "long", "a") == 0


def test_a_union_of_many_sets_of_integers_or_strings(node, call):
    sets = [[*range(at * 400, at * 400 + 500), *["x"] * (at % 2)] for at in range(400)]
    for key, members in enumerate(sets):
        call("SADD", key, *members)
    call("SET", "old", 1)
    with short_of_memory(node):
        for head in ["SUNION"], ["SUNIONSTORE", "old"], ["ZUNIONSTORE", "old", 400]:
            assert str(call(*head, *range(400))).startswith("OOM")
        assert call("SUNIONCARD", 400, *range(400), "LIMIT", 1000) == 1000
    assert call("GET", "old") == b"1"
    is_equal = sorted(call("SUNION", *range(400))) == sorted(
        {str(one).encode() for each in sets for one in each}
    )
    assert is_equal


def test_a_long_sort_key_is_folded_in_pieces(node, call):
    call("FT.CREATE", "i", "SCHEMA", "t", "TEXT", "NOINDEX", "SORTABLE")
    text = "İ ΟΔΟΣ CAFÉ " * 300_000 + "É"
    with room_of(node.process.pid, 100 * MB):
        call("HSET", "k", "t", text)
        assert call("FT.SEARCH", "i", "*", *COUNT) == [1]
    is_equal = call("FT.AGGREGATE", "i", "*", "SORTBY", 1, "@t")[1][1] == text.lower().encode()
    assert is_equal


@pytest.mark.slow
def test_a_refused_union_leaves_room_for_other_requests(node, call):
    call("EVAL", "for i = 1, 2e5 do redis.call('SADD', 'a', i .. ('x'):rep(480)) end", 0)
    with room_of(node.process.pid, 80 * MB):
        for _ in range(3):
            assert str(call("SUNIONSTORE", "new", "a")).startswith("OOM")
        assert call("APPEND", "new", bytes(2 * MB)) == 2 * MB


def test_the_reply_of_a_search_in_a_thread_is_checked(node, call):
    fill = (
        "for i = 1, 15000 do redis.call('VADD', 'k', 'VALUES', 2, i, 1, i, 'EF', 1, 'SETATTR', ARGV[1]) end"
    )
    call("EVAL", fill, 0, '{"a":"%s"}' % ("x" * 4000))
    with room_of(node.process.pid, 80 * MB):
        reply = call("VSIM", "k", "ELE", 1, "COUNT", 15_000, "TRUTH", "WITHATTRIBS")
        assert str(reply).startswith("OOM the reply is too large")


def test_deleting_all_documents_at_once_is_refused(node, call):
    call("FT.CREATE", "i", "SCHEMA", "f", "TAG")
    call("EVAL", "for i = 1, 50000 do redis.call('HSET', ARGV[1] .. i, 'f', 1) end", 0, "k" * 1000)
    with room_of(node.process.pid, 40 * MB):
        call("MULTI")
        call("FT.DROPINDEX", "i", "DD")
        assert str(call("EXEC")[0]).startswith("OOM")
        assert call("DBSIZE") == 50_000


def test_documents_are_rescanned_in_small_batches(node, call):
    call("EVAL", "for i = 1, 5000 do redis.call('HSET', ARGV[1] .. i, 'f', 1) end", 0, "k" * 10_000)
    call("FT.CREATE", "i", "SCHEMA", "f", "TAG")
    assert call("FT.SEARCH", "i", "*", *COUNT) == [5000]
    with short_of_memory(node):
        call("SWAPDB", 0, 1)
        assert call("FT.SEARCH", "i", "*", *COUNT) == [0]


def test_an_entry_reaches_as_many_blocked_readers_as_fit(node, call):
    readers, entry = [node.connect() for _ in range(200)], [b"f", b"x" * 900_000]
    for reader in readers:
        reader.socket.sendall(b"XREAD BLOCK 0 STREAMS k 0\r\n")
    wait_until(lambda: b"blocked_clients:200" in call("INFO", "clients"))
    with room_of(node.process.pid, 40 * MB):
        assert call("XADD", "k", 1, *entry) == b"1-0"
        replies = [reply for reader in readers for reply in replies_unless_closed(reader)]
    assert replies
    assert all(reply == [[b"k", [[b"1-0", entry]]]] for reply in replies)


def test_popped_jobs_reach_their_workers_while_memory_is_short(node, call):
    workers, job = [node.connect() for _ in range(80)], b"x" * 100_000
    call("RPUSH", "held", *[job] * len(workers))
    for worker in workers:
        worker.socket.sendall(b"BLPOP jobs 0\r\n")
    wait_until(lambda: b"blocked_clients:80" in call("INFO", "clients"))
    with room_of(node.process.pid, 14 * MB):
        call("RENAME", "held", "jobs")
        assert all(worker.reply() == [b"jobs", job] for worker in workers)


def test_documents_with_long_names_are_deleted_in_batches(node, call):
    call("FT.CREATE", "i", "SCHEMA", "f", "TAG")
    for number in range(100):
        call("HSET", "k" * MB + str(number), "f", 1)
    with room_of(node.process.pid, 70 * MB):
        assert call("FT.DROPINDEX", "i", "DD") == b"OK"
    assert call("DBSIZE") == 0


def test_a_message_reaches_as_many_subscribers_as_fit(node, call):
    subscribers = [node.connect() for _ in range(500)]
    for subscriber in subscribers:
        subscriber.call("SUBSCRIBE", "c")
    with room_of(node.process.pid, 40 * MB):
        call("PUBLISH", "c", "x" * 250_000)
        wait_until(lambda: 0 < call("PUBSUB", "NUMSUB", "c")[1] < 500)


def test_many_short_messages_close_the_subscribers_that_do_not_fit(node, call):
    subscribers = [node.connect() for _ in range(300)]
    for subscriber in subscribers:
        subscriber.call("SUBSCRIBE", "c")
    with room_of(node.process.pid, 110 * MB):
        call("EVAL", "for i = 1, 5000 do redis.call('PUBLISH', 'c', ARGV[1]) end", 0, "x" * 100)
        wait_until(lambda: call("PUBSUB", "NUMSUB", "c")[1] < 300)
    assert call("PING") == b"PONG"


def test_a_prompt_subscriber_stays_while_memory_is_short(node, call):
    subscriber, message = node.connect(), b"x" * 30_000
    subscriber.call("SUBSCRIBE", "c")
    with room_of(node.process.pid, 12 * MB):
        for _ in range(300):
            call("PUBLISH", "c", message)
            assert subscriber.reply()[-1] == message


def test_an_entry_reaches_all_groups_although_its_copies_do_not_fit_at_once(node, call):
    readers, entry = [node.connect() for _ in range(600)], [b"f", b"x" * 60_000]
    for group, reader in enumerate(readers):
        call("XGROUP", "CREATE", "k", group, 0, "MKSTREAM")
        reader.socket.sendall(b"XREADGROUP GROUP %d c BLOCK 0 NOACK STREAMS k >\r\n" % group)
    wait_until(lambda: b"blocked_clients:%d" % len(readers) in call("INFO", "clients"))
    with room_of(node.process.pid, 30 * MB):
        assert call("XADD", "k", 1, *entry) == b"1-0"
        assert all(reader.reply() == [[b"k", [[b"1-0", entry]]]] for reader in readers)


@pytest.mark.parametrize(
    ("size", "count"), [pytest.param(900_000, 1, marks=pytest.mark.slow), (200_000, 1), (2000, 100)]
)
def test_the_replies_of_many_clients_add_up_and_none_is_replaced(ready_node, size, count):
    node = ready_node("--save", "", "--appendonly", "yes")  # replies wait for the end of the turn
    call, job = node.connect().call, b"j" * 5000
    clients = [node.connect() for _ in range(300)]
    call("RPUSH", "k", *["x" * 1000] * (size // 1000))
    for client in clients:
        client.call("RPUSH", "jobs", job)
    call("CLIENT", "PAUSE", 100_000, "WRITE")
    for client in clients:
        client.socket.sendall(b"LPOP jobs\r\n" + b"LRANGE k 0 -1\r\n" * count)
    wait_until(lambda: b"blocked_clients:300" in call("INFO", "clients"))
    with room_of(node.process.pid, 30 * MB):
        call("CLIENT", "UNPAUSE")
        answers = [replies_unless_closed(client, 1 + count) for client in clients]
        whole = [job, *[[b"x" * 1000] * (size // 1000)] * count]
        assert all(replies and replies == whole[: len(replies)] for replies in answers)
        assert whole in answers
        assert len(call("LRANGE", "k", 0, -1)) == size // 1000


@pytest.mark.parametrize(
    "requests",
    [
        pytest.param("COMMAND", marks=pytest.mark.slow),
        "CLIENT LIST",
        pytest.param("HGETEX h EX 1000 FIELDS 1 f", marks=pytest.mark.slow),
        pytest.param("SORT k BY nosort", marks=pytest.mark.slow),
        "EVAL \"redis.call('INCR', 'n') return redis.call('LRANGE', 'k', 0, -1)\" 0",
        "MULTI; INCR n; LRANGE k 0 -1; EXEC",
    ],
)
def test_the_replies_of_commands_that_are_not_read_only_add_up_too(ready_node, requests):
    node = ready_node("--save", "", "--appendonly", "yes")
    call, clients, lines = node.connect().call, [node.connect() for _ in range(300)], requests.split("; ")
    call("RPUSH", "k", *["x" * 1000] * 200)
    call("HSET", "h", "f", "x" * 200_000)
    call("COMMAND")
    call("EVAL", "return 1", 0)
    call("CLIENT", "PAUSE", 100_000, "WRITE")
    for client in clients:
        client.socket.sendall("\r\n".join(["INCR first", *lines, ""]).encode())
    wait_until(lambda: b"blocked_clients:300" in call("INFO", "clients"))
    with room_of(node.process.pid, 30 * MB):
        call("CLIENT", "UNPAUSE")
        answers = [replies_unless_closed(client, 1 + len(lines)) for client in clients]
    assert not any(isinstance(reply, Exception) for replies in answers for reply in replies)
    assert any(len(replies) == 1 + len(lines) for replies in answers)
    assert int(call("GET", "n") or 0) == (len(clients) if "INCR" in requests else 0)
    assert not isinstance(call("CLIENT", "LIST"), Exception)


@pytest.mark.parametrize("blocks", [False, True])
def test_a_long_entry_stays_new_if_its_reply_does_not_fit(node, call, blocks):
    consumer, entry, request = (
        node.connect(),
        [b"f", b"x" * 10 * MB],
        "XREADGROUP GROUP g c BLOCK 0 NOACK STREAMS k >",
    )
    call("XADD", "held", 1, *entry)
    call("XGROUP", "CREATE", "held", "g", 0)
    call("XGROUP", "CREATE", "k", "g", 0, "MKSTREAM")
    if blocks:
        consumer.socket.sendall(request.encode() + b"\r\n")
        wait_until(lambda: b"blocked_clients:1" in call("INFO", "clients"))
    with short_of_memory(node):
        call("RENAME", "held", "k")
        assert str(consumer.reply() if blocks else consumer.call(*request.split())).startswith("OOM")
    assert call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "k", ">") == [[b"k", [[b"1-0", entry]]]]


@pytest.mark.parametrize("options", ["CLAIM 0 STREAMS k >", "STREAMS k k > 0"])
def test_a_new_entry_stays_new_beside_pending_ones_that_do_not_fit(node, call, options):
    call("XADD", "k", 1, "f", b"x" * 10 * MB)
    call("XGROUP", "CREATE", "k", "g", 0)
    call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "k", ">")
    call("XADD", "k", 2, "f", "new")
    with short_of_memory(node):
        assert str(call("XREADGROUP", "GROUP", "g", "c", "NOACK", *options.split())).startswith("OOM")
    assert call("XREADGROUP", "GROUP", "g", "c", "STREAMS", "k", ">") == [[b"k", [[b"2-0", [b"f", b"new"]]]]]


def test_consumers_that_get_nothing_go_on_waiting(node, call):
    consumers, entry = [node.connect() for _ in range(3)], [b"f", b"x" * 5 * MB]
    call("XGROUP", "CREATE", "k", "g", 0, "MKSTREAM")
    for number, consumer in enumerate(consumers, 1):
        consumer.socket.sendall(b"XREADGROUP GROUP g %d BLOCK 0 STREAMS k >\r\n" % number)
        wait_until(lambda number=number: b"blocked_clients:%d" % number in call("INFO", "clients"))
    with room_of(node.process.pid, 60 * MB):
        call("XADD", "k", 1, *entry)
        assert consumers[0].reply() == [[b"k", [[b"1-0", entry]]]]
    assert b"blocked_clients:2" in call("INFO", "clients")


@pytest.mark.parametrize("threads", ["1", "2"])
@pytest.mark.parametrize("budget", ["maxmemory-clients", "free memory"])
def test_slow_readers_are_disconnected_and_others_get_every_reply(ready_node, tmp_path, budget, threads):
    path, job, items = str(tmp_path / "s"), b"j" * 50_000, [b"x" * 1000] * 800
    node = ready_node("--save", "", "--unixsocket", path, "--worker-threads", threads)
    call = node.connect().call
    call("RPUSH", "k", *items)
    call("RPUSH", "jobs", *[job] * 100)
    with ExitStack() as stack:
        if budget == "free memory":
            stack.enter_context(room_of(node.process.pid, 30 * MB))
        else:
            call("CONFIG", "SET", budget, "8mb")
        for _ in range(100):
            reader = stack.enter_context(socket.socket(socket.AF_UNIX))
            reader.connect(path)
            reader.sendall(b"LRANGE k 0 -1\r\n")
            reader.recv(1)
            assert call("BLPOP", "jobs", 0) == [b"jobs", job]
            assert call("LRANGE", "k", 0, 49) == items[:50]
        assert b"evicted_clients:0" not in call("INFO", "stats")


@pytest.mark.slow
def test_idle_cursors_leave_room_for_small_searches(node, call):
    call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
    call("EVAL", "for i = 1, 5000 do redis.call('HSET', i, 'n', i, 'v', ARGV[1]) end", 0, "x" * 1000)
    request = "FT.AGGREGATE i * LOAD 1 v GROUPBY 1 @n REDUCE TOLIST 1 @v WITHCURSOR COUNT 1 TIMEOUT 0"
    for _ in range(8):
        assert call(*request.split())[1]
    with room_of(node.process.pid, 40 * MB):
        for _ in range(100):
            assert call("FT.SEARCH", "i", "@n:[1 1]", "TIMEOUT", 0)[:2] == [1, b"1"]


def test_clients_that_never_read_their_short_replies_are_closed(ready_node, tmp_path):
    path = str(tmp_path / "s")  # the kernel buffers far less than for TCP
    node = ready_node("--save", "", "--unixsocket", path)
    call = node.connect().call
    call("SET", "k", "x" * 50)
    with ExitStack() as stack:
        clients = [stack.enter_context(socket.socket(socket.AF_UNIX)) for _ in range(400)]
        for client in clients:
            client.connect(path)
        with room_of(node.process.pid, 30 * MB):
            for client in clients * 14:
                with suppress(ConnectionError):
                    client.sendall(b"GET k\r\n" * 500)
                assert call("PING") == b"PONG"
            assert b"connected_clients:401" not in call("INFO", "clients")
            stack.close()
            wait_until(lambda: call("MGET", *["k"] * 100) == [b"x" * 50] * 100)
