"""Writes that wait for a snapshot. The tests take its steps themselves."""

import pytest
import trio
import trio.testing

from node.config.table import ENABLE_MODULE_COMMAND
from node.engine.keyspace.snapshot import KeySnapshot
from node.formats.rdb.key_writer import RdbEncoder
from node.replication.apply import Applier
from node.replication.apply_errors import ApplyErrorHandler
from node.replication.stream import Stream
from node.resp.encode import command

LENGTH = 2000
PUSH = "return redis.call('RPUSH', 'large', 'new')"
FILL = """for n = 1, 10000 do
    local argv = {}
    for at, each in ipairs(ARGV) do argv[at] = each:format(n) end
    redis.call(unpack(argv))
end"""
MODULE = '''
from node.modules.api import RW, WRITE, Commands, command, key, number

@command(b"WAITING.PUSH", arity=2, group="module", since="1.0.0", flags=WRITE, keys=[key(1, RW)],
         needs=Commands)
def push(commands, call, argv):
    """Appends an element."""
    return number(commands.call(call, b"RPUSH", argv[1], b"new"))
'''


class Stepped:
    def __init__(self, node):
        self.keys = KeySnapshot(node.databases, RdbEncoder(False, 0, None))
        self.waits = node.snapshot_waits
        self.waits.set_running(True)

    def save_wanted(self):
        """Encodes the values that writes wait for, and returns the output."""
        while self.keys.is_urgent:
            self.keys.step(1, 1 << 20, 0)
        output = self.keys.take()[0]
        self.waits.wake()
        return output


@pytest.fixture
def snapshot(node, client):
    """It has no room for shadows."""
    client.call("RPUSH", "large", *range(LENGTH))
    client.call("HSET", "skewed", *range(1200), "long", b"x" * 200_000)
    client.call("MSET", "string", b"x" * 200_000, "a", 1, "b", 1, "c", 1, "d", 1)
    client.call("TS.CREATE", "series", "LABELS", "a", "b")
    stepped = Stepped(node)
    stepped.keys.shadow_bytes_max = 0
    return stepped


@pytest.mark.parametrize("steps_before", [0, 1])
@pytest.mark.parametrize(
    "write", ["HSET k %s v", "SADD k m%s", "ZADD k 1 %s", "RPUSH k element%s", "XADD k * f %s"]
)
def test_a_write_to_a_large_collection_neither_waits_nor_encodes(node, client, write, steps_before):
    client.call("EVAL", FILL, 1, "k", *write.split())
    snapshot = Stepped(node)
    snapshot.keys.step(0, 1, steps_before)
    snapshot.keys.take()
    before_bytes = snapshot.keys.memory_bytes
    assert client.raw(*(write % "new").split()) is not None
    assert (snapshot.keys.keys_done, snapshot.keys.take()) == (0, (b"", -1, b""))
    assert 0 <= snapshot.keys.memory_bytes - before_bytes < 64 << 10


def test_writes_wait_while_shadows_keep_too_much(node, client):
    client.call("RPUSH", "large", *[b"x" * 100] * LENGTH)
    snapshot = Stepped(node)
    snapshot.keys.shadow_bytes_max = 100_000
    assert client.feed(b"LTRIM large 0 500\r\nRPUSH large new\r\n") == b"+OK\r\n"
    assert snapshot.keys.holds_dropped_data
    assert snapshot.save_wanted().count(b"x" * 100) == LENGTH
    assert client.transport.sent == b":502\r\n"


@pytest.mark.parametrize(
    "write", ["XADD k IDMP p new * f v", "XACK k 0 1-5000", "XREADGROUP GROUP 0 c COUNT 1 STREAMS k 0"]
)
def test_a_stream_shares_its_pending_entries_and_producers(node, client, write):
    client.call("EVAL", FILL, 1, "k", *["XADD", "k", "1-*", "f", "v"])
    client.call("EVAL", FILL, 1, "k", *["XADD", "k", "IDMP", "%.2s", "%d", "*", "f", "v"])
    for group in range(3):
        client.call("XGROUP", "CREATE", "k", group, 0)
        client.raw("XREADGROUP", "GROUP", group, "c", "STREAMS", "k", ">")
    snapshot = Stepped(node)
    assert client.raw(*write.split()) is not None
    assert snapshot.keys.keys_done == 0
    assert 0 < snapshot.keys.shadow_bytes < 100_000


def test_a_stream_with_very_many_consumers_is_not_copied(node, client):
    for group in range(3):
        client.call("XGROUP", "CREATE", "k", group, 0, "MKSTREAM")
        client.call("EVAL", FILL, 1, "k", *["XGROUP", "CREATECONSUMER", "k", group, "%05d"])
    snapshot = Stepped(node)
    assert client.raw("XGROUP", "DESTROY", "k", 0) is None
    snapshot.save_wanted()
    assert client.transport.sent == b":1\r\n"


def test_a_write_waits_with_its_pipeline_while_others_go_on(snapshot, client, new_client):
    assert client.feed(b"INCR a\r\nRPUSH large new\r\nLLEN large\r\nINCR a\r\n") == b":2\r\n"
    snapshot.waits.wake()
    assert new_client().feed(b"LLEN large\r\nINCR a\r\n") == b":2000\r\n:3\r\n"
    assert client.transport.sent == b""
    assert b"new" not in snapshot.save_wanted()
    assert client.transport.sent == b":2001\r\n:2001\r\n:4\r\n"
    assert client.call("RPUSH", "large", "more") == LENGTH + 2


@pytest.mark.parametrize(
    ("argv", "reply"),
    [
        (["HSET", "skewed", "field", 1], b":1\r\n"),
        (["APPEND", "string", "x"], b":200001\r\n"),
        (["DEL", "a", "large"], b":2\r\n"),
        (["COPY", "large", "copy"], b":1\r\n"),
        (["BLMOVE", "large", "other", "LEFT", "LEFT", 1], b"$1\r\n0\r\n"),
        (["EVAL", PUSH, 1, "large"], b":2001\r\n"),
        (["EVAL", "#!lua\n" + PUSH, 1, "large"], b":2001\r\n"),
    ],
)
def test_requests_that_wait(snapshot, client, argv, reply):
    assert client.raw(*argv) is None
    assert snapshot.keys.keys_done == 0
    snapshot.save_wanted()
    assert client.transport.sent == reply


@pytest.mark.parametrize(
    "argv",
    [
        ["LRANGE", "large", 0, 1],
        ["SPUBLISH", "large", "message"],
        ["TS.MRANGE", "-", "+", "FILTER", "a=b"],
        ["EVAL_RO", "return redis.call('LLEN', 'large')", 1, "large"],
        ["EVAL", "#!lua flags=no-writes\nreturn redis.call('LLEN', 'large')", 1, "large"],
    ],
)
def test_reads_neither_wait_nor_encode(snapshot, client, argv):
    assert client.call(*argv) is not None
    assert snapshot.keys.keys_done == 0


def test_the_command_of_a_module_waits(snapshot, node, client, tmp_path):
    node.config.store(ENABLE_MODULE_COMMAND, "yes")
    (tmp_path / "pushing.py").write_text(MODULE)
    client.call("MODULE", "LOAD", tmp_path / "pushing.py")
    assert client.raw("WAITING.PUSH", "large") is None
    snapshot.save_wanted()
    assert client.transport.sent == b":2001\r\n"
    client.call("MODULE", "UNLOAD", "pushing")


def test_a_transaction_across_shards_waits_before_it_reserves(snapshot, client, new_client):
    client.server_side.origin_id = 1000
    assert client.feed(b"MULTI\r\nRPUSH large x\r\n_RESERVE WRITE 500 large\r\n") == b"+OK\r\n+QUEUED\r\n"
    assert new_client().call("LLEN", "large") == LENGTH
    snapshot.save_wanted()
    assert client.transport.sent == b"+OK\r\n"
    assert client.call("EXEC") == [LENGTH + 1]


def test_an_undeclared_key_is_finished_at_once(snapshot, client, new_client):
    assert client.raw("HDEL", "skewed", "long") is None
    snapshot.keys.step(0, 1, 0)
    assert new_client().call("EVAL", "return redis.call('DEL', 'skewed')", 0) == 1
    assert snapshot.keys.keys_done == 1
    assert b"x" * 200_000 in snapshot.save_wanted()
    assert client.transport.sent == b":0\r\n"


def test_exec_waits_only_for_the_keys_that_it_writes(snapshot, client):
    assert client.feed(b"MULTI\r\nLLEN large\r\nSELECT 1\r\nINCR large\r\nEXEC\r\n").endswith(b":1\r\n")
    assert client.feed(b"MULTI\r\nSELECT 0\r\nRPUSH large x\r\nSELECT 2\r\nEXEC\r\n").endswith(b"+QUEUED\r\n")
    snapshot.save_wanted()
    assert client.transport.sent == b"*3\r\n+OK\r\n:2001\r\n+OK\r\n"


def test_a_watched_key_that_changes_meanwhile_aborts_exec(snapshot, client, new_client):
    client.feed(b"WATCH a\r\nMULTI\r\nRPUSH large x\r\nEXEC\r\n")
    new_client().call("INCR", "a")
    snapshot.save_wanted()
    assert client.transport.sent == b"*-1\r\n"


def test_a_pause_that_begins_meanwhile_holds_the_write(snapshot, client, new_client):
    client.raw("RPUSH", "large", "x")
    new_client().call("CLIENT", "PAUSE", 600_000, "WRITE")
    snapshot.save_wanted()
    assert client.transport.sent == b""
    new_client().call("CLIENT", "UNPAUSE")
    assert client.transport.sent == b":2001\r\n"


def test_a_node_that_is_demoted_meanwhile_refuses_the_write(snapshot, client, new_client):
    client.raw("RPUSH", "large", "x")
    new_client().call("REPLICAOF", "127.0.0.1", 1)  # no task runs that would connect
    snapshot.save_wanted()
    assert client.transport.sent.startswith(b"-READONLY")


def test_the_write_of_a_killed_client_is_dropped(snapshot, client, new_client):
    client.raw("RPUSH", "large", "x")
    assert new_client().call("CLIENT", "UNBLOCK", client.server_side.id) == 0
    new_client().call("CLIENT", "KILL", "ID", client.server_side.id)
    snapshot.save_wanted()
    assert new_client().call("LLEN", "large") == LENGTH


def test_cancelling_the_snapshot_resumes_writes(node, client):
    client.call("SET", "large", b"x" * 200_000)
    running = node.snapshots.start("test", node.snapshots.rdb())
    assert client.raw("APPEND", "large", "x") is None
    running.close()
    assert client.transport.sent == b":200001\r\n"


def test_clients_take_turns_at_a_full_buffer(snapshot, client, new_client):
    snapshot.keys.room_bytes, other = 0, new_client()
    assert client.feed(b"INCR a\r\nINCR b\r\nINCR c\r\n") == b":2\r\n"
    assert other.feed(b"INCR a\r\nINCR new\r\nINCR d\r\n") == b":3\r\n:1\r\n"
    for counts in [(1, 0), (1, 1), (2, 1)]:
        snapshot.save_wanted()
        assert (client.transport.sent.count(b":"), other.transport.sent.count(b":")) == counts


def test_a_pipeline_that_forces_out_many_values_is_spread_over_turns(node, client, new_client):
    for number in range(5):
        client.call("MSET", number, b"x" * 100_000, "small", 1)
    snapshot = Stepped(node)
    assert client.feed(b"".join(b"DEL %d\r\n" % number for number in range(5))) == b":1\r\n" * 3
    assert new_client().call("INCR", "small") == 2
    snapshot.save_wanted()
    assert client.transport.sent == b":1\r\n" * 2


@pytest.mark.parametrize("size", [1, 2 << 20])
@pytest.mark.parametrize("in_transaction", [False, True])
async def test_the_stream_of_a_primary_waits(snapshot, node, client, new_client, in_transaction, size):
    client.server_side.from_primary, stream = True, Stream()
    applier = Applier(
        node.context,
        client=client.server_side,
        stream=stream,
        refusals=ApplyErrorHandler(
            node.context, is_read_only=lambda: True, die=pytest.fail, has_record=lambda: False
        ),
        dispatcher=node.dispatcher,
        aof=node.aof,
        loads=node.loads,
        cluster=None,
        on_refusal=lambda bad: pytest.fail(str(bad)),
    )
    increment, push = command([b"INCR", b"a"]), command([b"RPUSH", b"large", b"x" * size])
    data = (
        increment + (command([b"MULTI"]) + push + command([b"EXEC"]) if in_transaction else push) + increment
    )
    await applier.feed(data[:45])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(applier.feed, data[45:])
        await trio.testing.wait_all_tasks_blocked()
        assert (stream.offset, applier.read_offset) == (len(increment), len(data))
        assert new_client().call("LLEN", "large") == LENGTH
        snapshot.save_wanted()
    assert stream.offset == len(data)
    assert new_client().feed(b"LLEN large\r\nGET a\r\n") == b":2001\r\n$1\r\n3\r\n"
