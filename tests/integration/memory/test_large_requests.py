"""Requests that need more memory than there is get an error, and the node goes on."""

import re
import socket
import struct
import time
from contextlib import ExitStack, suppress

import hiredis
import pytest

from address_space import leave_room
from node.engine.files.crc64 import crc64
from seeded import slow_after
from shoal import testing
from waiting import wait_until
from wire import Wire

pytestmark = pytest.mark.cache_mode  # rewrites of an AOF would change how much memory is left

MB = 1 << 20
MEMBER = "m" * 1024
TOO_LARGE = "OOM the reply is too large for the available memory or the output buffer limit"
NO_MEMORY = "OOM not enough memory for this command"
UNIT_IS_FULL = "OOM not enough memory for more writes in this script or transaction"
DEBUG = ("--enable-debug-command", "yes")
LOGGING = ("--save", "", "--appendonly", "yes", "--auto-aof-rewrite-percentage", "0")


def _error(reply) -> str:
    assert isinstance(reply, hiredis.ReplyError), repr(reply)[:100]
    return str(reply)


def _closed_for_memory(node: testing.Node) -> int:
    """A buffer that cannot grow closes its client, unless the clients' budget has evicted that first."""
    counts = re.findall(rb"(?:buffer_limit_disconnections|evicted_clients):(\d+)", node.call("INFO", "stats"))
    return sum(map(int, counts))


@pytest.fixture(scope="module")
def node(module_starter):
    """One with 48 MB left, and values larger than that."""
    node = module_starter.start_ready("--save", "", "--rdbcompression", "no")
    client = node.connect()
    client.call("SADD", "set", MEMBER)
    client.call("HSET", "hash", MEMBER, "v", "f", "v" * MB)
    client.call("ZADD", "zset", 1, MEMBER)
    client.call("VADD", "vectors", "VALUES", 1, 1, MEMBER)
    client.call("SET", "string", "v" * MB)
    client.call("SET", "s", "v" * 16_000)
    client.call("SETRANGE", "big string", 60 * MB, "v")
    for member in range(60):
        client.call("SADD", "big set", b"%d" % member + bytes(MB))
    client.call("ZUNIONSTORE", "big zset", 1, "big set")
    client.call("RPUSH", "big element", bytes(60 * MB))
    client.call("EVAL", "return 1", 0)
    client.call("MEMORY", "PURGE")
    leave_room(node.process.pid, 48 * MB)
    return node


@pytest.fixture(params=["array", "inline"])
def call(request, node):
    """Sends a command in each of the two forms, and checks afterwards that no key has changed."""
    client = node.connect()
    keys = client.call("DBSIZE")

    def inline(*arguments):
        client.send(" ".join(f'"{argument}"' for argument in arguments).encode() + b"\r\n")
        return client.reply()

    yield inline if request.param == "inline" else client.call
    assert client.call("DBSIZE") == keys
    assert client.call("LLEN", "big element") == 1


LARGE_REPLIES = [
    ["SRANDMEMBER", "set", -2_000_000],
    ["HRANDFIELD", "hash", -2_000_000, "WITHVALUES"],
    ["ZRANDMEMBER", "zset", -2_000_000, "WITHSCORES"],
    ["VRANDMEMBER", "vectors", -2_000_000],
    ["MGET", *["s"] * 10_000],
    ["HMGET", "hash", *["f"] * 1000],
    ["SMEMBERS", "big set"],
    ["LMOVE", "big element", "other", "LEFT", "LEFT"],
]


@pytest.mark.parametrize("command", LARGE_REPLIES, ids=lambda command: command[0])
def test_a_reply_that_is_too_large_is_an_error(call, command):
    assert _error(call(*command)) == TOO_LARGE


@pytest.mark.parametrize(
    "command",
    [
        ["SETRANGE", "new", 500 * MB, "v"],
        ["SETRANGE", "string", 500 * MB, "v"],
        ["SETBIT", "new", 4000 * MB, 1],
        ["BITFIELD", "new", "SET", "u8", 4000 * MB, 1],
        ["BITOP", "NOT", "new", "big string"],
        ["COPY", "big set", "new"],
        ["DUMP", "big set"],
        ["SUNIONSTORE", "new", "set", "big set"],
        ["SINTERSTORE", "new", "big set", "big set"],
        ["ZUNIONSTORE", "new", 2, "zset", "big zset"],
        ["ZDIFF", 2, "big zset", "zset"],
        ["ZRANGESTORE", "new", "big zset", 0, -1],
        ["SORT", "big set", "BY", "nothing", "STORE", "new"],
        ["LCS", "missing", "big string"],
    ],
    ids=lambda command: command[0],
)
def test_a_value_that_is_too_large_is_refused(call, command):
    assert _error(call(*command)) == NO_MEMORY


def test_a_long_string_is_sent_without_memory_for_a_copy(call):
    assert len(call("GET", "big string")) == 60 * MB + 1
    assert call("MGET", *["string"] * 60) == [b"v" * MB] * 60


def test_a_small_result_of_large_values_is_computed(call):
    assert call("ZINTER", 2, "big zset", "zset") == []
    assert call("SETRANGE", "big string", 0, "v") == 60 * MB + 1


def test_the_other_commands_of_a_transaction_run(call):
    call("MULTI")
    call("STRLEN", "string")
    call("SRANDMEMBER", "set", -2_000_000)
    call("SCARD", "set")
    first, second, third = call("EXEC")
    assert (first, _error(second), third) == (MB, TOO_LARGE, 1)


def test_a_transaction_of_many_large_replies_keeps_the_first_ones(call):
    call("MULTI")
    for _ in range(200):
        call("HGET", "hash", "f")
    replies = call("EXEC")
    assert replies[0] == b"v" * MB
    assert _error(replies[-1]).startswith("OOM ")


def test_a_script_gets_the_error(call):
    assert _error(call("EVAL", "return redis.pcall('SRANDMEMBER', 'set', -2000000)", 0)) == TOO_LARGE


def test_a_script_returns_one_string_too_often(call):
    script = "local s, t = string.rep('v', 100000), {} for i = 1, 2000 do t[i] = s end return t"
    assert _error(call("EVAL", script, 0)) == "ERR not enough memory"


def test_a_pop_takes_nothing_if_its_reply_does_not_fit(call):
    pops = [("LPOP", "big element"), ("RPOP", "big element", 1), ("BLPOP", "big element", 0)]
    for request in [*pops, ("ZPOPMIN", "big zset", 60), ("ZMPOP", 1, "big zset", "MAX", "COUNT", 60)]:
        assert _error(call(*request)).startswith("OOM the reply is too large")


def test_a_write_says_that_it_was_executed(call):
    reply = call("HGETEX", "hash", "EX", 5000, "FIELDS", 1000, *["f"] * 1000)
    assert _error(reply) == "OOM the command was executed, but its reply is too large"
    assert call("HPERSIST", "hash", "FIELDS", 1, "f") == [1]


def test_an_argument_that_is_too_large_is_refused_before_it_arrives(node):
    replies = node.connect().lines(b"*3\r\n$3\r\nSET\r\n$3\r\nnew\r\n$%d\r\n" % (400 * MB))
    assert replies == ["ERR Protocol error: not enough memory for an argument of this length"]
    assert node.connect().call("EXISTS", "new") == 0


@pytest.mark.parametrize("head", [b"\0", b"\x02\x01"], ids=["string", "set"])
def test_a_payload_that_decompresses_to_too_much_is_refused(node, head):
    packed = b"\0\0" + b"\xe0\xff\0" * 300_000  # LZF: a zero, and then 264 more at a time
    payload = (
        head + b"\xc3" + struct.pack(">BIBI", 0x80, len(packed), 0x80, 1 + 264 * 300_000) + packed + b"\x0a\0"
    )
    client = node.connect()
    reply = client.call("RESTORE", "new", 0, payload + struct.pack("<Q", crc64(payload)))
    assert _error(reply) == "OOM not enough memory to decompress a string"
    assert client.call("EXISTS", "new") == 0


def test_a_reply_is_not_built_beyond_the_output_limit(ready_node):
    node = ready_node("--client-output-buffer-limit", "normal 4mb 0 0")
    client, observer = node.connect(), node.connect()
    client.call("SADD", "set", MEMBER)
    assert _error(client.call("SRANDMEMBER", "set", -2_000_000)) == TOO_LARGE
    assert client.is_closed()
    assert b"client_output_buffer_limit_disconnections:1\r" in observer.call("INFO", "stats")
    with open(f"/proc/{node.process.pid}/status") as status:
        peak_kb = next(int(line.split()[1]) for line in status if line.startswith("VmHWM:"))
    assert peak_kb < 500_000
    assert observer.call("EVAL", "return #redis.call('SRANDMEMBER', 'set', -10000)", 0) == 10_000


@pytest.mark.parametrize("edit", [("SETBIT", 0, 1), ("SETRANGE", 0, "x"), ("APPEND", "x")], ids=str)
def test_editing_a_string_that_a_reply_still_refers_to_needs_memory_for_a_copy(ready_node, edit):
    node = ready_node("--save", "")
    client, reader = node.connect(), node.connect()
    client.call("SETRANGE", "k", 100 * MB, "v")
    reader.send(b"GET k\r\n")
    wait_until(lambda: b"cmdstat_get:calls=1," in client.call("INFO", "commandstats"), "the reply is waiting")
    leave_room(node.process.pid, 24 * MB)  # a worker that is creating its malloc arena may yet return 64 MB
    assert _error(client.call(edit[0], "k", *edit[1:])) == NO_MEMORY
    assert client.call("GETRANGE", "k", 0, 0) == b"\0"


def test_the_dump_of_a_compressed_list_needs_memory_for_its_elements(ready_node):
    node = ready_node("--save", "", "--rdbcompression", "no", "--list-compress-depth", "1")
    client = node.connect()
    for _ in range(100):
        client.call("RPUSH", "k", *[MEMBER] * 1024)
    leave_room(node.process.pid, 48 * MB)
    assert _error(client.call("DUMP", "k")) == NO_MEMORY


@pytest.mark.slow
def test_a_proxy_port_refuses_replies_of_other_nodes_that_do_not_fit(free_port):
    port, value = free_port(), b"v" * MB
    refused = b"-OOM the command was executed, but its reply is too large\r\n"
    with testing.Cluster(shards=2, replicas=0, node_config=[{"cluster-proxy-port": port}, {}]) as cluster:
        node = cluster.nodes[0]  # it has b, but not a
        log = node.directory / "node.log"
        client, admin = (
            wait_until(lambda: Wire(port, log), not_yet=ConnectionRefusedError),
            Wire(node.port, log),
        )
        with client.socket, admin.socket:
            assert client.call(b"MSET", b"a", value, b"b", value) == b"+OK\r\n"
            leave_room(node.pid, 80 * MB)
            for keys in ([b"a", b"b"], [b"a", b"a"]):
                assert client.call(b"MGET", *keys * 60) == refused
                assert client.call(b"MGET", *keys).count(value) == 2
            whole = b"*2\r\n:1\r\n*120\r\n" + b"$%d\r\n%b\r\n" % (MB, value) * 120  # one owner's is streamed
            for counter, reply in ((b"{a}n", whole), (b"{b}n", refused)):
                client.send([[b"MULTI"], [b"INCR", counter], [b"MGET", *[b"a"] * 120], [b"EXEC"]])
                assert [client.receive() for _ in range(4)][-1] == reply
                assert client.call(b"GET", counter) == b"$1\r\n1\r\n"
            admin.call(b"CONFIG", b"SET", b"client-output-buffer-limit", b"normal 8mb 0 0")
            client.send([[b"MGET", b"b", *[b"a"] * 120]])
            assert client.socket.recv(MB) in (b"", refused)
            assert admin.call(b"EXISTS", b"b") == b":1\r\n"


@pytest.mark.parametrize(("size", "threads"), [(10_000, 1), (100_000, 1), (100_000, 2)])
def test_a_client_is_closed_before_its_unread_replies_exhaust_the_memory(size, threads):
    with testing.Node(config={"enable-debug-command": "yes", "worker-threads": threads}) as node:
        node.call("DEBUG", "FORCE-COMPRESSION", 1)
        node.call("SET", "page", "v" * size)
        leave_room(node.pid, 48 * MB)
        with socket.create_connection(("127.0.0.1", node.port)) as slow:
            with suppress(ConnectionError):
                slow.sendall(b"GET page\r\n" * (200 * MB // size))
            assert wait_until(lambda: _closed_for_memory(node)) == 1
        assert node.call("STRLEN", "page") == size


@pytest.mark.parametrize("keys", [1, 90])
def test_clients_are_closed_before_their_waiting_requests_exhaust_the_memory(keys):
    request = hiredis.pack_command(("DEL", *[bytes(900_000 // keys)] * keys))
    with testing.Node() as node, ExitStack() as stack:
        leave_room(node.pid, 48 * MB)
        node.call("CLIENT", "PAUSE", 120_000, "WRITE")
        for _ in range(100):
            with suppress(ConnectionError):
                stack.enter_context(socket.create_connection(("127.0.0.1", node.port), 60)).sendall(request)
        wait_until(lambda: _closed_for_memory(node))
        node.call("CLIENT", "UNPAUSE")


def test_a_subscriber_is_closed_before_its_messages_exhaust_the_memory():
    with testing.Node(config={"client-output-buffer-limit": "pubsub 0 0 0"}) as node:
        node.call("EVAL", "return 1", 0)
        leave_room(node.pid, 48 * MB)
        with socket.create_connection(("127.0.0.1", node.port), 60) as slow:
            slow.sendall(b"SUBSCRIBE news\r\n")
            assert slow.recv(1)
            for _ in range(100):
                node.call(
                    "EVAL", "for _ = 1, 100 do redis.call('PUBLISH', 'news', ARGV[1]) end", 0, bytes(10_000)
                )
            wait_until(lambda: node.call("PUBSUB", "NUMSUB", "news")[1] == 0)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("head", "part", "count"),
    [
        (b"MULTI\r\n", b"DEL %010000d\r\n" % 0, 10_000),
        (b"MULTI\r\n", b"*3\r\n$3\r\nDEL\r\n" + b"$530000\r\n%b\r\n" % bytes(530_000) * 2, 100),
        (b"*10001\r\n$3\r\nDEL\r\n", b"$10000\r\n%010000d\r\n" % 0, 10_000),
        (b"*2000001\r\n$6\r\nEXISTS\r\n", b"$1\r\nk\r\n", 2_000_000),
    ],
    ids=["transaction", "transaction of long requests", "long request", "many arguments"],
)
def test_a_request_of_small_parts_is_refused_before_it_exhausts_the_memory(head, part, count):
    with testing.Node() as node:
        node.call("SET", "k", 1)
        leave_room(node.pid, 48 * MB)
        with socket.create_connection(("127.0.0.1", node.port), 60) as client, suppress(ConnectionError):
            client.sendall(head + part * count + b"QUIT\r\n")
            while client.recv(MB):
                pass
        assert node.call("GET", "k") == b"1"


def test_a_client_is_closed_before_the_old_values_in_its_replies_exhaust_the_memory():
    write = "for key = 1, ARGV[1] do redis.call('SET', key, ARGV[2]) end"
    with testing.Node() as node:
        node.call("EVAL", write, 0, 800, bytes(100_000))
        with socket.create_connection(("127.0.0.1", node.port), 60) as slow:
            slow.sendall(b"MGET %b\r\n" % b" ".join(b"%d" % key for key in range(800, 0, -1)))
            assert slow.recv(1)
            leave_room(node.pid, 48 * MB)
            node.call("EVAL", write, 0, 200, bytes(100_000))
            wait_until(lambda: b"evicted_clients:1" in node.call("INFO", "stats"))
            node.call("EVAL", write, 0, 800, bytes(100_000))
        assert node.call("DBSIZE") == 800


@pytest.mark.parametrize("listen", [["MONITOR"], ["SUBSCRIBE", "news"]], ids=lambda listen: listen[0])
def test_listeners_are_closed_before_one_long_message_exhausts_the_memory(ready_node, listen):
    node = ready_node("--save", "")
    client, listeners = node.connect(), [node.connect() for _ in range(20)]
    for listener in listeners:
        listener.call(*listen)
    leave_room(node.process.pid, 48 * MB)
    assert isinstance(client.call("PUBLISH", "news", bytes(10 * MB)), int)
    wait_until(lambda: b"client_output_buffer_limit_disconnections:0" not in client.call("INFO", "stats"))


@pytest.mark.slow
def test_a_proxy_port_refuses_what_it_cannot_copy_or_merge(free_port):
    port = free_port()
    first = {"cluster-proxy-port": port, "worker-threads": 1}  # a worker's arena has address space to spare
    with testing.Cluster(shards=2, replicas=0, node_config=[first, {}]) as cluster:
        node, other = cluster.nodes  # the other has a
        other.call("EVAL", "for i = 1, 3e5 do redis.call('SET', '{a}'..i, 1) end", 1, "a")
        client = wait_until(lambda: Wire(port, node.directory / "node.log"), not_yet=ConnectionRefusedError)
        with client.socket:
            assert client.call(b"EXISTS", b"a", b"b") == b":0\r\n"
            leave_room(node.pid, 40 * MB)
            assert client.call(b"KEYS", b"*").startswith(b"-OOM ")
            leave_room(node.pid, 104 * MB)
            assert client.call(b"HDEL", b"a", *[bytes(10 * MB)] * 5).startswith(b"-OOM ")
            assert client.call(b"EXISTS", b"{a}1") == b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(("write", "room_mb"), [("APPEND", 40), ("APPEND", 120), ("RPUSH", 40)])
def test_migrate_refuses_a_value_that_it_cannot_copy(write, room_mb):
    fill = "for _ = 1, 6000 do redis.call(ARGV[1], 'k', ARGV[2]) end"
    with testing.Node(config={"worker-threads": 1}) as node, testing.Node() as target:
        node.call("EVAL", fill, 0, write, bytes(10_000))
        leave_room(node.pid, room_mb * MB)
        with pytest.raises(testing.Error, match=r"^OOM "):  # so that the node looks at its limit again
            node.call("SETRANGE", "new", 200 * MB, "v")
        with pytest.raises(testing.Error, match=r"^OOM "):
            node.call("MIGRATE", "127.0.0.1", target.port, "k", 0, 60_000)
        assert (node.call("DEL", "k"), target.call("DBSIZE")) == (1, 0)


@pytest.fixture(scope="module")
def crowded(module_starter):
    """A client of a node with collections of many elements, and no memory for large allocations."""
    node = module_starter.start_ready("--save", "", "--enable-debug-command", "yes")
    client = node.connect()
    client.call("XGROUP", "CREATE", "stream", "new", 0, "MKSTREAM")
    client.call("XGROUP", "CREATE", "stream", "busy", 0)
    fill = """for i = ARGV[1] + 1, ARGV[1] + 10000 do
        redis.call('SET', i, 1) redis.call('SADD', 'set', i) redis.call('GEOADD', 'places', 0, 0, i)
        redis.call('XADD', 'stream', i, 'f', 1)
    end
    redis.call('XREADGROUP', 'GROUP', 'busy', 'c', 'STREAMS', 'stream', '>')"""
    for first in range(0, 100_000, 10_000):
        client.call("EVAL", fill, 0, first)
    client.call("MEMORY", "PURGE")
    leave_room(node.process.pid, 8 * MB)
    _error(client.call("SETRANGE", "new", 100 * MB, "v"))  # so that the node looks at its limit again
    return client


@pytest.mark.parametrize(
    "command",
    [
        "SORT_RO set LIMIT 0 1",
        "SRANDMEMBER set 30000",
        "SSCAN set 0 MATCH x COUNT 1000000",
        "SCAN 0 TYPE list COUNT 1000000",
        "GEORADIUS_RO places 0 0 1 km",
        "XREADGROUP GROUP busy c COUNT 1 CLAIM 1 STREAMS stream >",
        "XREADGROUP GROUP new c STREAMS stream >",
        "XREADGROUP GROUP busy c STREAMS stream 0",
        "XAUTOCLAIM stream busy d 0 0 COUNT 100000 JUSTID",
        "SPOP set 90000",
        "DEBUG OBJECT places",
        "XNACK stream busy FAIL IDS 1 1",
        "DEBUG DIGEST",
        "DEBUG DIGEST-VALUE places",
        "XTRIM stream MAXLEN 0 DELREF",
        "XADD stream MAXLEN 1 DELREF * f 1",
        "XADD stream MINID 99999 DELREF * f 1",
    ],
)
def test_a_command_without_memory_for_its_work_is_refused(crowded, command):
    assert _error(crowded.call(*command.split())) == NO_MEMORY
    assert crowded.call("XLEN", "stream") == crowded.call("XPENDING", "stream", "busy")[0] == 100_000
    assert crowded.call("XPENDING", "stream", "new")[0] == 0
    assert crowded.call("SCARD", "set") == 100_000


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        "SPOP set 40000",
        pytest.param("LMOVEM list other LEFT RIGHT COUNT 40000 BULK", marks=pytest.mark.slow),
        pytest.param("ZMOVE zset other MIN COUNT 40000", marks=pytest.mark.slow),
        "XAUTOCLAIM stream g d 0 0 COUNT 40000 JUSTID",
        pytest.param("XREADGROUP GROUP g c STREAMS stream 0", marks=pytest.mark.slow),
    ],
)
def test_a_command_needs_memory_for_what_it_propagates(ready_node, command):
    node = ready_node(*LOGGING)
    client = node.connect()
    client.call("XGROUP", "CREATE", "stream", "g", 0, "MKSTREAM")
    fill = """for i = ARGV[1] + 1, ARGV[1] + 5000 do
        local text = i .. string.rep('x', 120)
        redis.call('SADD', 'set', text) redis.call('RPUSH', 'list', text)
        redis.call('ZADD', 'zset', i, text) redis.call('XADD', 'stream', i, 'f', 1)
    end
    redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', 'stream', '>')"""
    for first in range(0, 50_000, 5000):
        client.call("EVAL", fill, 0, first)
    # Writes are buffered during an fsync, and would free up to 30 MB after the limit is set.
    wait_until(lambda: b"aof_buffer_length:0\r" in client.call("INFO", "persistence"))
    client.call("MEMORY", "PURGE")
    leave_room(node.process.pid, 40 * MB)
    _error(client.call("SETRANGE", "new", 100 * MB, "v"))  # so that the node looks at its limit again
    assert _error(client.call(*command.split())) == NO_MEMORY
    assert client.call("SCARD", "set") == client.call("LLEN", "list") == 50_000


def test_the_deliveries_of_all_streams_count_together(ready_node):
    node = ready_node("--save", "")
    client, keys = node.connect(), range(400)
    for key in keys:
        client.call("XGROUP", "CREATE", key, "g", 0, "MKSTREAM")
        client.call("EVAL", "for i = 1, 400 do redis.call('XADD', KEYS[1], i, 'f', 1) end", 1, key)
    leave_room(node.process.pid, 24 * MB)
    _error(client.call("SETRANGE", "new", 100 * MB, "v"))  # so that the node looks at its limit again
    reading = ("XREADGROUP", "GROUP", "g", "c", "COUNT", 400, "STREAMS", *keys, *[">"] * len(keys))
    assert _error(client.call(*reading)) == NO_MEMORY
    assert client.call("XPENDING", 0, "g")[0] == 0


@pytest.mark.parametrize(
    "between", ["", "redis.call('SELECT', i % 2)", "redis.set_repl(i % 2 == 0 and 1 or 3)"], ids=str
)
def test_a_script_stops_writing_when_what_it_propagates_does_not_fit(ready_node, between):
    node = ready_node(*LOGGING, *DEBUG)
    client, name = node.connect(), "n" * 500
    client.call("EVAL", "return 1", 0)
    leave_room(node.process.pid, 60 * MB)
    script = f"for i = 1, 1e6 do {between} redis.call('INCR', KEYS[1]) end"
    assert _error(client.call("EVAL", script, 1, name)).startswith(UNIT_IS_FULL)
    count = client.call("EVAL", "return redis.call('INCR', KEYS[1])", 1, name)
    assert count > 3000
    leave_room(node.process.pid, 1000 * MB)
    assert client.call("DEBUG", "LOADAOF") == b"OK"
    assert int(client.call("GET", name)) == count


def test_a_transaction_stops_writing_when_what_it_propagates_does_not_fit(ready_node):
    node = ready_node(*LOGGING)
    client, name = node.connect(), "n" * 5000
    client.call("EVAL", "for i = 1, 50 do redis.call('XADD', KEYS[1], i, 'f', 1) end", 1, name)
    client.call("XGROUP", "CREATE", name, "g", 0)
    client.call("XREADGROUP", "GROUP", "g", "c", "STREAMS", name, ">")
    leave_room(node.process.pid, 60 * MB)
    client.call("MULTI")
    for _ in range(400):
        client.call("XAUTOCLAIM", name, "g", "c", 0, 0, "COUNT", 50, "JUSTID")  # an XCLAIM for each entry
    client.call("DEL", name)
    client.call("XLEN", name)
    first, *_, deletion, length = client.call("EXEC")
    assert (len(first[1]), _error(deletion), length) == (50, UNIT_IS_FULL, 50)


def test_a_replica_of_the_same_size_has_room_for_the_longest_script(ready_node):
    primary, replica = ready_node(*LOGGING, "--repl-diskless-sync-delay", "0"), ready_node(*LOGGING)
    client, reader, name = primary.connect(), replica.connect(), "n" * 1000
    reader.call("REPLICAOF", "127.0.0.1", primary.port)
    client.call("EVAL", "redis.call('INCR', KEYS[1])", 1, name)
    assert client.call("WAIT", 1, 0) == 1
    wait_until(lambda: b"aof_rewrite_in_progress:0" in reader.call("INFO"))
    for each in (primary, replica):
        leave_room(each.process.pid, 150 * MB)
    script = "for i = 1, 1e6 do redis.call('INCR', KEYS[1]) end"
    assert _error(client.call("EVAL", script, 1, name)).startswith(UNIT_IS_FULL)
    wait_until(lambda: reader.call("GET", name) == client.call("GET", name))


@pytest.mark.slow
@pytest.mark.parametrize("command", slow_after(1, ["'DEL', i", "'GETDEL', i", "'PEXPIRE', i, 1e6"]))
def test_one_request_changes_many_compressed_strings_during_a_snapshot(ready_node, command):
    node = ready_node("--save", "", "--string-compression", "yes", "--rdbcompression", "no", *DEBUG)
    client, page = node.connect(), b"page" * 10_000
    client.call("SET", 0, page)
    client.call("EVAL", "for i = 1, 2000 do redis.call('RESTORE', i, 0, redis.call('DUMP', 0)) end", 0)
    client.call("CONFIG", "SET", "rdb-key-save-delay", 10_000)
    client.call("BGSAVE")
    leave_room(node.process.pid, 60 * MB)
    assert client.call("EVAL", f"for i = 1, 2000 do redis.call({command}) end", 0) is None
    wait_until(lambda: b"rdb_bgsave_in_progress:0" in client.call("INFO"))
    assert client.call("DEBUG", "RELOAD", "NOSAVE") == b"OK"
    assert (client.call("DBSIZE"), client.call("GET", 2000), client.call("TTL", 2000)) == (2001, page, -1)


def test_one_request_pops_from_many_compressed_lists_during_a_snapshot(ready_node):
    node = ready_node("--save", "", "--list-compress-depth", "1", "--rdbcompression", "no", *DEBUG)
    client, pages = node.connect(), [b"%4000d" % number for number in range(20)]
    client.call("RPUSH", 0, *pages)
    client.call("EVAL", "for i = 1, 1000 do redis.call('RESTORE', i, 0, redis.call('DUMP', 0)) end", 0)
    client.call("CONFIG", "SET", "rdb-key-save-delay", 10_000)
    client.call("BGSAVE")
    leave_room(node.process.pid, 60 * MB)
    assert client.call("EVAL", "for i = 1, 1000 do redis.call('LPOP', i, 5) end", 0) is None
    client.call("CONFIG", "SET", "rdb-key-save-delay", 0)
    wait_until(lambda: b"rdb_bgsave_in_progress:0" in client.call("INFO"))
    assert client.call("DEBUG", "RELOAD", "NOSAVE") == b"OK"
    assert (client.call("DBSIZE"), client.call("LRANGE", 1000, 0, -1)) == (1001, pages)


def test_moves_need_memory_for_the_plain_size_of_a_list(ready_node):
    source, target = ready_node("--save", "", "--list-compress-depth", "1"), ready_node("--save", "")
    client = source.connect()
    client.call("EVAL", "for i = 1, 10000 do redis.call('RPUSH', 'list', ARGV[1]) end", 0, bytes(8000))
    leave_room(source.process.pid, 40 * MB)
    assert _error(client.call("MIGRATE", "127.0.0.1", target.port, "list", 0, 60_000)).startswith("OOM")
    assert _error(client.call("LMOVEM", "list", "to", "RIGHT", "LEFT", "COUNT", 9000, "BULK")).startswith(
        "OOM"
    )
    assert client.call("LLEN", "list") == 10_000


def test_a_node_saves_when_a_script_has_filled_its_memory(ready_node):
    node = ready_node("--save", "3600 1")
    client = node.connect()
    client.call("EVAL", "return 1", 0)
    leave_room(node.process.pid, 20 * MB)
    with suppress(ConnectionError, EOFError):
        client.call("EVAL", "for i = 1, 1e6 do redis.call('SET', i, ARGV[1]) end", 0, "v" * 400)
        client.call("PING")  # it exits when its next turn begins
    assert node.process.wait(60) == 1
    assert (node.directory / "dump.rdb").exists()


def test_an_old_look_at_the_free_memory_does_not_count(ready_node):
    node = ready_node("--save", "")
    client = node.connect()
    client.call("SETRANGE", "first", 2 * MB, "v")
    looked_s = time.monotonic()
    leave_room(node.process.pid, 20 * MB)
    wait_until(lambda: time.monotonic() > looked_s + 0.02)
    assert _error(client.call("SETRANGE", "second", 30 * MB, "v")).startswith("OOM")


def test_a_digest_finds_large_elements_among_small_ones(ready_node):
    node = ready_node("--save", "", "--enable-debug-command", "yes")
    client = node.connect()
    fill = "for i = 1, ARGV[1] do redis.call('XADD', 'stream', '*', 'f', ARGV[2]) end"
    for count, size in ((3000, 1), (8, 10 * MB), (3000, 1)):
        client.call("EVAL", fill, 0, count, bytes(size))
    client.call("MEMORY", "PURGE")
    leave_room(node.process.pid, 30 * MB)
    assert _error(client.call("DEBUG", "DIGEST-VALUE", "stream")) == NO_MEMORY


@pytest.mark.slow
def test_a_digest_reads_a_collection_in_steps(ready_node):
    node = ready_node("--save", "", "--enable-debug-command", "yes")
    client = node.connect()
    fill = "for i = ARGV[1] + 1, ARGV[1] + 20000 do redis.call('XADD', 'stream', i, 'f', 1) end"
    for first in range(0, 200_000, 20_000):
        client.call("EVAL", fill, 0, first)
    leave_room(node.process.pid, 28 * MB)
    assert re.fullmatch(rb"[0-9a-f]{40}", client.call("DEBUG", "DIGEST-VALUE", "stream")[0])


@pytest.mark.parametrize(("group", "position"), [("small", ">"), ("busy", 0)])
def test_a_consumer_that_asks_for_few_entries_gets_them_when_memory_is_short(crowded, group, position):
    crowded.call("XGROUP", "CREATE", "stream", "small", 0)
    reading = ("XREADGROUP", "GROUP", group, "c", "COUNT", 1500, "STREAMS", "stream", position)
    ((_, entries),) = crowded.call(*reading)
    assert crowded.call("XGROUP", "DESTROY", "stream", "small") == 1
    assert len(entries) == 1500


@pytest.mark.slow
@pytest.mark.parametrize(
    "write",
    [
        "'RPUSH', 'k', v",
        pytest.param("unpack(i <= 200 and {'RPUSH', 'k', v:rep(100)} or {'PING'})", marks=pytest.mark.slow),
        "'SADD', 'k', v",
        pytest.param("'ZADD', 'k', i, v", marks=pytest.mark.slow),
        pytest.param("'HSETEX', 'k', 'EX', 9000 + i, 'FIELDS', 1, i, v", marks=pytest.mark.slow),
        pytest.param("'XADD', 'k', '*', 'f', v", marks=pytest.mark.slow),
    ],
)
def test_a_replica_holds_a_long_collection_only_once(ready_node, write):
    options = ("--save", "", "--rdbcompression", "no", "--repl-diskless-sync-delay", "0", *DEBUG)
    primary, replica = ready_node(*options), ready_node(*options)
    first, second = primary.connect(), replica.connect()
    first.call("EVAL", f"for i = 1, 20000 do local v = i .. ARGV[1] redis.call({write}) end", 0, bytes(3000))
    before_bytes = _peak_bytes(replica.process.pid)
    second.call("REPLICAOF", "127.0.0.1", primary.port)
    wait_until(lambda: b"master_link_status:up" in second.call("INFO"))
    assert _peak_bytes(replica.process.pid) - before_bytes < 100 * MB
    assert second.call("DEBUG", "DIGEST") == first.call("DEBUG", "DIGEST")


def _peak_bytes(pid: int) -> int:
    with open(f"/proc/{pid}/status") as status:
        return int(status.read().partition("VmHWM:")[2].split()[0]) << 10


def test_a_range_needs_memory_for_its_own_elements(ready_node):
    node = ready_node("--save", "")
    client = node.connect()
    script = """for i = 1, 20000 do
        local element = i .. (i <= 80 and ARGV[1] or '')
        redis.call('RPUSH', 'list', element) redis.call('ZADD', 'zset', i, element)
    end"""
    client.call("EVAL", script, 0, bytes(MB))
    leave_room(node.process.pid, 40 * MB)
    assert _error(client.call("ZRANGESTORE", "to", "zset", 0, 79)).startswith("OOM")
    assert _error(client.call("LMOVEM", "list", "to", "LEFT", "LEFT", "COUNT", 80, "BULK")).startswith("OOM")
    assert client.call("ZRANGESTORE", "to", "zset", 80, -1) == 19_920


@pytest.mark.slow
def test_a_long_field_is_copied_only_if_there_is_room(ready_node) -> None:
    node = ready_node("--save", "")
    client = node.connect()
    client.call("FT.CREATE", "i", "SCHEMA", "n", "NUMERIC")
    client.call("HSET", "h", "plain", bytes(60 * MB), "timed", bytes(60 * MB), "n", 1)
    client.call("HEXPIRE", "h", 9999, "FIELDS", 1, "timed")
    leave_room(node.process.pid, 40 * MB)
    for request in (
        "HEXPIRE h 999 FIELDS 1 plain", "HGETEX h EX 999 FIELDS 1 plain", "HPERSIST h FIELDS 1 timed",
        "FT.SEARCH i *", "FT.SEARCH i * RETURN 1 plain", "FT.AGGREGATE i * LOAD *",
        "FT.AGGREGATE i * LOAD 1 plain",
    ):  # fmt: skip
        assert _error(client.call(*request.split())).startswith("OOM"), request
    assert client.call("HEXPIRE", "h", 999, "FIELDS", 1, "n") == [1]
    assert client.call("HEXPIRE", "h", 0, "FIELDS", 1, "plain") == [2]


@pytest.mark.slow
@pytest.mark.parametrize(
    "write", slow_after(2, ["RPUSH {b}", "SADD {b}", "HSET {b} N", "ZADD {b} N", "ARSET {b} N"])
)
def test_a_moved_collection_of_long_elements_needs_room_only_once(write: str) -> None:
    with testing.Cluster(shards=2, replicas=0, config={"cluster-node-timeout": 60_000}) as cluster:
        source, target = cluster.primaries
        for number in range(64):
            source.call(*write.replace("N", str(number)).split(), b"%d" % number + bytes(MB))
        leave_room(target.pid, 115 * MB)
        cluster.reshard([cluster.slot_of("b")], to=target)
        assert target.call("MEMORY", "USAGE", "{b}") > 64 * MB


@pytest.mark.slow
def test_checks_of_memory_count_uneven_and_small_collections(ready_node) -> None:
    node = ready_node("--save", "", "--rdbcompression", "no")
    client, keys = node.connect(), range(1, 4001)
    client.call("SADD", "uneven", *range(5000), *(b"%d" % number + bytes(MB) for number in range(60)))
    fill = (
        "local t = {} for i = 1, 500 do t[i] = KEYS[1] * 500 + i end redis.call('SADD', KEYS[1], unpack(t))"
    )
    for key in keys:
        client.call("EVAL", fill, 1, key)
    client.call("FT.CREATE", "i", "SCHEMA", "t", "TEXT")
    client.call("HSET", "h", "t", "word " * 500_000)
    leave_room(node.process.pid, 40 * MB)
    for request in (
        *map(str.split, ("DUMP uneven", "COPY uneven k", "ZUNION 1 uneven", "SINTERSTORE k uneven")),
        ("FT.SEARCH", "i", "word", "HIGHLIGHT"),
        *(
            (*head, *keys)
            for head in (["SUNION"], ["SUNIONSTORE", "k"], ["SUNIONCARD", 4000], ["ZUNION", 4000])
        ),
    ):
        assert _error(client.call(*request)).startswith("OOM"), request[:3]
    assert client.call("SINTERSTORE", "k", "uneven", 1) == 500


def test_small_fieldsets_are_stopped_before_memory_runs_out(ready_node):
    node = ready_node("--save", "")
    client = node.connect()
    leave_room(node.process.pid, 24 * MB)
    _error(client.call("SETRANGE", "new", 100 * MB, "v"))  # so that the node looks at its limit again
    replies = (client.call("HIMPORT", "PREPARE", name, bytes(10_000)) for name in range(100_000))
    with pytest.raises(EOFError):  # some may be refused before their client is found to be the largest
        all(reply == b"OK" or _error(reply) == NO_MEMORY for reply in replies)
    assert b"evicted_clients:1\r\n" in node.connect().call("INFO", "stats")
