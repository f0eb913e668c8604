"""Modules' commands on a proxy port answer in full or fail."""

from contextlib import contextmanager

import pytest

from gossip.slots import key_slot
from waiting import wait_until

from .conftest import PATIENCE

pytestmark = pytest.mark.costly

MODULE = """
from node.modules.api import OK, RW, WRITE, Commands, Route, bulk, command, counted_keys, key, number
from node.registry.spec import ADMIN

def declare(name, handler, arity=-1, **more):
    command(name, arity=arity, group="module", since="1", **more)(handler)

declare(b"INDEX", lambda call, argv: number(call.db.index))
declare(b"COUNT", lambda call, argv: number(call.db.count))
declare(b"COUNTALL", lambda call, argv: number(sum(db.count for db in call.databases)))
declare(b"COUNTHERE", lambda call, argv: number(call.db.count), route=Route.HERE)
declare(b"HAS", lambda call, argv: number(int(call.read(argv[1]) is not None)))
declare(b"RUN", lambda commands, call, argv: commands.reply(call, *argv[1:]), needs=Commands, flags=WRITE)
declare(b"MANAGE", lambda call, argv: OK, flags=ADMIN)

def store(call, argv):
    call.db.put(argv[-2], call.db.key_slot(argv[-2]), argv[-1])
    return OK

declare(b"STORE", store, flags=WRITE)
declare(b"STOREBESIDE", store, 4, flags=WRITE, keys=[key(1, RW)])

def store_both(call, argv):
    call.db.put(argv[1], call.slot, argv[-1])
    return store(call, argv)

def fetch(call, argv):
    call.db.put(argv[1], call.slot, call.read(argv[2]) or b"missing")
    return OK

declare(b"STOREBOTH", store_both, 4, flags=WRITE, keys=[key(1, RW)])
declare(b"FETCH", fetch, 3, flags=WRITE, keys=[key(1, RW)])

def evaluate(commands, call, argv):
    names = {"call": call, "db": call.db, "k": argv[1], "number": number}
    names["run"] = lambda line: commands.call(call, *line.encode().split())
    return bulk(repr(eval(argv[-1], names)).encode())

declare(b"KEYED", evaluate, 3, needs=Commands, flags=WRITE, keys=[key(1, RW)])
declare(b"OPTIONAL", evaluate, -3, needs=Commands, keys=[counted_keys(1, RW)])
declare(b"KEYLESS", evaluate, needs=Commands, flags=WRITE)
"""


def test_only_partial_answers_are_refused(start_cluster, tmp_path):
    (tmp_path / "probes.py").write_text(MODULE)
    cluster = start_cluster("--loadmodule", [str(tmp_path / "probes.py"), PATIENCE[1]])
    check_commands_without_keys(cluster)
    check_commands_with_keys(cluster)
    check_requests_that_omit_their_keys(cluster)
    check_that_the_database_stays_selected(cluster)
    check_messages(cluster)
    check_writes_without_keys_while_their_database_moves(cluster)
    check_a_refusal_after_a_change(cluster)
    check_undeclared_keys_while_a_slot_moves(cluster)
    check_undeclared_keys_while_keys_move_one_by_one(cluster)


def check_commands_without_keys(cluster):
    for at in range(4):
        sharded, unsharded = cluster.connect(at), cluster.connect(at, ("SELECT", 1))
        for index, client in enumerate((sharded, unsharded)):
            assert client.ask("INDEX") == client.ask("EVAL", "return redis.call('INDEX')", 1, "a") == index
            assert client.pipeline(("MULTI",), ("GET", "a"), ("INDEX",), ("EXEC",))[-1] == [None, index]
            assert b"redis_version:" in client.ask("RUN", "INFO", "server")
            for line in ("COUNTALL", "RUN FLUSHALL", "RUN PUBSUB NUMPAT"):
                assert "one shard" in client.ask(*line.split()), line
            assert "concerns a single node" in client.ask("MANAGE")
        for line, reply in {
            "RUN INCR n": at + 1,
            "COUNT": 1,
            "HAS n": 1,
            "RUN KEYS *": [b"n"],
        }.items():
            assert unsharded.ask(*line.split()) == reply, line
            assert "one shard" in sharded.ask(*line.split()), line
        assert unsharded.pipeline(("MULTI",), ("COUNT",), ("EXEC",))[-1] == [1]
        assert "one shard" in sharded.ask("EVAL", "return redis.call('COUNT')", 1, "a")
        assert sharded.ask("COUNTHERE") == 0
        assert cluster.direct(at).pipeline(("COUNT",), ("SELECT", 1), ("INDEX",)) == [0, b"OK", 1]


def check_commands_with_keys(cluster):
    """The keys a and b are on different shards."""
    client, unsharded = cluster.connect(0), cluster.connect(0, ("SELECT", 1))
    client.pipeline(("SET", "a", "x", "PXAT", 2**42), ("SET", "{a}2", "y"), ("SET", "b", "z"))
    whole = {
        "call.read(k), call.read(b'{a}2'), run('GET {a}2')": (b"x", b"y", b"y"),
        "db.deadline(key=k), db.index, db is call.databases[0], bool(db)": (2**42, 0, True, True),
        "b'redis_version' in run('INFO server')": True,
        "run('CLUSTER COUNTKEYSINSLOT 15495')": 2,
    }
    partial = """
        run('DBSIZE'); run('KEYS *'); run('SCAN 0'); run('RANDOMKEY'); run('FLUSHDB'); db.count;
        list(db.keys())
    """
    elsewhere = """
        run('FLUSHALL'); run('PUBSUB NUMPAT'); run('INFO'); call.databases[0].read(b'b', 3300, 0);
        call.databases[0].deadline(b'b'); call.databases[0].put(b'b', 3300, b''); call.databases[2].count;
        run('CLUSTER COUNTKEYSINSLOT 3300')
    """
    for way in (("KEYED", "a"), ("EVAL", "return redis.call('KEYED', KEYS[1], ARGV[1])", 1, "a")):
        for expression, value in whole.items():
            assert client.ask(*way, expression) == repr(value).encode(), expression
        for expression in map(str.strip, f"{partial}; {elsewhere}; call.read(b'b')".split(";")):
            assert "one shard" in str(client.ask(*way, expression)), expression
        assert unsharded.ask(*way, "run('DBSIZE'), db.count, call.read(b'n')") == b"(1, 1, 4)"
        assert "one shard" in unsharded.ask(*way, "call.databases[0].count")
    assert "one shard" in client.ask("KEYLESS", "db.count")
    assert "one shard" in str(unsharded.ask("KEYLESS", "call.databases[0].count"))
    count_elsewhere = "setattr(call, 'db', call.databases[3]), run('COUNT'), setattr(call, 'db', db)"
    assert "one shard" in str(unsharded.ask("KEYLESS", count_elsewhere))
    assert client.ask("DBSIZE") == 3
    assert b"db0:keys=3," in client.ask("RUN", "INFO", "keyspace")
    assert "one shard" in client.pipeline(("MULTI",), ("RUN", "INFO", "keyspace"), ("EXEC",))[-1][0]


def check_requests_that_omit_their_keys(cluster):
    """They run at the client's node. Database 1 has one key, and k596 would be in slot 0 of database 0."""
    for expression in ("db.count", "run('DBSIZE')", "int(call.read(b'n') is not None)"):
        clients = [cluster.connect(at, ("SELECT", 1)) for at in range(3)]
        assert [client.ask("OPTIONAL", 1, "n", expression) for client in clients] == [b"1"] * 3
        replies = [client.ask("OPTIONAL", 0, expression) for client in clients]
        assert all(reply == b"1" or "one shard" in str(reply) for reply in replies), replies
        assert replies.count(b"1") == 1, "the database's owner"
    assert "one shard" in str(cluster.connect(2).ask("OPTIONAL", 0, "call.read(b'k596')"))


def check_that_the_database_stays_selected(cluster):
    """Only the node that runs the command would know of another one."""
    select = "setattr(call, 'db', call.databases[%d])"
    for at in range(3):
        client = cluster.connect(at)
        assert client.ask("KEYED", "a", f"{select % 2}, {select % 0}") == b"(None, None)"
        for expression, why in ((f"{select % 2}, call.db.count", "one shard"), (select % 2, "selected")):
            reply = client.ask("KEYED", "a", expression)
            assert client.ask("GET", "a") == b"x"
            assert why in reply


def check_messages(cluster):
    listeners = [cluster.connect(at, ("SUBSCRIBE", "news")) for at in range(3)]
    for client in (cluster.connect(0), cluster.connect(0, ("SELECT", 1))):
        for way in (("KEYED", "a"), ("KEYLESS",)):
            assert client.ask(*way, "[run('PUBLISH news hi'), 7][1]") == b"7"
            assert [each.next() for each in listeners] == [[b"message", b"news", b"hi"]] * 3
            for use in ("%s", "number(%s)", "%s == 0", "not %s", "%s + 1"):
                assert "subscribers" in str(client.ask(*way, use % "run('PUBLISH other hi')")), use
        assert "subscribers" in str(client.ask("RUN", "PUBLISH", "other", "hi"))
        replies = [client.ask("KEYED", "a", f"run('SPUBLISH {channel} hi')") for channel in "abc"]
        assert [isinstance(reply, bytes) for reply in replies].count(True) == 1, "one owner for each"


@contextmanager
def moving(cluster, key, source, target):
    """The block runs between the snapshot of the key's slot and the hand-over."""
    admin, slot = cluster.admins[source], key_slot(key)
    assert admin.ask("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 1) == b"OK"
    request = ("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", slot, slot, "NODE", cluster.ids[target])
    wait_until(lambda: admin.ask(*request) == b"OK", "the move begins")
    wait_until(lambda: b"waiting-to-pause" in admin.raw("CLUSTER", "GETSLOTMIGRATIONS"), "the snapshot")
    yield
    assert admin.ask("DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", 0) == b"OK"
    wait_until(lambda: "MOVED" in str(admin.ask("TYPE", key)), "the slot has moved")


def check_writes_without_keys_while_their_database_moves(cluster):
    client, old_owner, replica = cluster.connect(2, ("SELECT", 3)), cluster.direct(0), cluster.direct(3)
    assert old_owner.ask("SELECT", 3) == b"OK"
    with moving(cluster, b"3", 0, 1):
        assert client.ask("STORE", "x", "1") == old_owner.ask("STORE", "y", "2") == b"OK"
    assert client.ask("MGET", "x", "y") == [b"1", b"2"]
    replica.pipeline(("READONLY",), ("SELECT", 3))
    wait_until(lambda: replica.ask("MGET", "x", "y") == [b"1", b"2"], "the new owner's replica has them")
    assert "MOVED" in str(old_owner.ask("STORE", "z", "3"))


def check_a_refusal_after_a_change(cluster):
    """The replica gets the change that was made, and not the command, which would succeed there."""
    replica = cluster.direct(3)
    assert replica.ask("READONLY") == b"OK"
    for value, client in ((b"proxied", cluster.connect(1)), (b"direct", cluster.direct(1))):
        assert str(client.ask("STOREBOTH", "{c}1", "{b}1", value)).startswith("-ERR")
        wait_until(lambda value=value: replica.ask("GET", "{c}1") == value, "the replica has the change")
        assert replica.ask("KEYS", "{b}*") == cluster.admins[1].ask("KEYS", "{b}*") == []


def check_undeclared_keys_while_a_slot_moves(cluster):
    """The keys b and f are in two slots of one shard."""
    proxied, direct = cluster.connect(2), cluster.direct(0)
    assert proxied.ask("STOREBESIDE", "b", "f", "before") == direct.ask("STORE", "{f}3", "1") == b"OK"
    with moving(cluster, b"f", 0, 2):
        for client in (proxied, direct):
            for request in (
                ("STOREBESIDE", "b", "f", "1"),
                ("STOREBESIDE", "f", "b", "1"),
                ("FETCH", "f", "b"),
                ("KEYED", "b", "run('SET f 1')"),
            ):
                assert str(client.ask(*request)).startswith("-TRYAGAIN"), request
            for request in (("STOREBOTH", "{f}4", "b", "1"), ("KEYED", "b", "run('SET b 1'), run('DEL f')")):
                assert str(client.ask(*request)).startswith("-ERR"), "a retry would repeat the first change"
            assert client.ask("STOREBESIDE", "f", "{f}2", "during") == b"OK"
        assert "TRYAGAIN" in str(direct.ask("STORE", "f", "1"))
        assert direct.ask("KEYLESS", "run('INCR {f}3')") == b"2"
        assert "TRYAGAIN" in str(direct.ask("EVAL", "redis.call('KEYLESS', ARGV[1])", 1, "b", "run('DEL f')"))
    assert proxied.ask("MGET", "f", "{f}2", "{f}3", "{f}4") == [b"before", b"during", b"2", b"1"]
    for request in (("STORE", "f", "1"), ("STOREBESIDE", "b", "f", "1")):
        assert "does not serve" in str(direct.ask(*request))


def check_undeclared_keys_while_keys_move_one_by_one(cluster):
    client, source, target = cluster.connect(1), cluster.admins[2], cluster.admins[0]
    assert target.ask("CLUSTER", "SETSLOT", 15495, "IMPORTING", cluster.ids[2]) == b"OK"
    assert source.ask("CLUSTER", "SETSLOT", 15495, "MIGRATING", cluster.ids[0]) == b"OK"
    assert source.ask("MIGRATE", "127.0.0.1", cluster.nodes[0].port, "{a}2", 0, 50_000) == b"OK"
    for here, there, value in (("a", "{a}2", b"b'x'"), ("{a}2", "a", b"b'y'")):
        assert client.ask("KEYED", here, "call.read(k)") == value
        for expression in (f"call.read(b'{there}')", f"db.deadline(b'{there}')"):
            assert "TRYAGAIN" in str(client.ask("KEYED", here, expression)), expression
        assert "one shard" in str(client.ask("KEYED", here, "run('CLUSTER COUNTKEYSINSLOT 15495')"))
    assert "TRYAGAIN" in str(source.ask("STOREBESIDE", "a", "{a}2", "a second copy"))
