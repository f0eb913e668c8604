"""A restricted user may do exactly what the ACL rules say."""

import random
from typing import Any

import hiredis
import pytest

from gossip.slots import key_slot
from node.resp.encode import command

RULES = [
    "~* &* +@all -@dangerous",
    "~* +@all -zadd -set",
    "~app:* +@all",
    "%R~app:* %W~log:* +@all",
    "%R~* ~app:1* +@read +set +incr",
    "~a* ~[ab]pp:? +get +set +mget +mset +del",
    "-@all (~app:* +@read) (~log:* +@write)",
    "resetchannels &news +@all ~*",
    "nocommands",
]
KEYS = [b"app:1", b"app:2", b"app:12", b"log:1", b"bpp:x", b"other"]


def _request(rng: random.Random) -> list[bytes]:
    one, other = rng.choice(KEYS), rng.choice(KEYS)
    return rng.choice(
        [
            [b"GET", one],
            [b"SET", one, b"1"],
            [b"set", one, b"1", b"GET"],
            [b"INCR", one],
            [b"MGET", one, other],
            [b"MSET", one, b"1", other, b"2"],
            [b"DEL", one, other],
            [b"ZADD", b"z" + one, b"1", b"a"],
            [b"ZUNIONSTORE", b"z" + one, b"2", b"z" + one, b"z" + other],
            [b"ZUNION", b"1", b"z" + one],
            [b"PUBLISH", rng.choice([b"news", b"other"]), b"x"],
            [b"PING"],
            [b"KEYS", b"nothing*"],
            [b"EVAL", b"return redis.call('GET', KEYS[1])", b"1", one],
            [b"GET"],
        ]
    )


@pytest.mark.parametrize("rules", RULES)
def test_what_is_allowed_is_what_acl_dryrun_says(new_peer: Any, rules: str) -> None:
    rng = random.Random(rules)
    peer = new_peer()
    reader = hiredis.Reader()

    def call(*requests: list[bytes]) -> list[Any]:
        reader.feed(peer.exchange([b"".join(hiredis.pack_command(tuple(args)) for args in requests)]))
        return [reader.gets() for _ in requests]

    call([b"ACL", b"SETUSER", b"app", b"reset", b"on", b"nopass", *rules.encode().split()])
    requests = [_request(rng) for _ in range(300)]
    reported = call(*([b"ACL", b"DRYRUN", b"app", *args] for args in requests))
    assert call([b"AUTH", b"app", b"x"]) == [b"OK"]
    for args, said, reply in zip(requests, reported, call(*requests), strict=True):
        refused = isinstance(reply, hiredis.ReplyError) and "NOPERM" in str(reply)
        if args[0] == b"EVAL" or isinstance(said, hiredis.ReplyError):  # DRYRUN does not look into scripts
            continue
        assert refused == (said != b"OK"), (args, said, reply)


SCRIPTS = [
    b"return redis.call('GET', KEYS[1])",
    b"redis.call('SET', KEYS[1], 1) return redis.pcall('INCR', KEYS[1])",
    b"return redis.pcall('MGET', 'app:1', KEYS[1] or 'log:1').err or 'fine'",
    b"return redis.pcall('ZADD', 'z', 1, 'a')",
    b"return {redis.pcall('PUBLISH', 'news', 'x'), redis.pcall('KEYS', 'nothing*')}",
]


def _replies_either_way(new_peer: Any, rules: str, requests: list[list[bytes]]) -> list[Any]:
    """The replies to a user with these rules. Pipelining changes neither them nor ACL LOG."""
    seen = []
    encoded = [command(argv) for argv in [[b"AUTH", b"app", b"x"], *requests]]
    for pieces in (encoded, [b"".join(encoded)]):
        admin = new_peer()
        admin.exchange(
            [command([b"ACL", b"SETUSER", b"app", b"reset", b"on", b"nopass", *rules.encode().split()])]
        )
        user = admin.another()
        replies = user.exchange_long(*pieces)
        user.close()  # a lone client gets a long reply at once
        [log] = _parsed(admin.exchange([command([b"ACL", b"LOG", b"99"])]))
        seen.append((replies, [entry[1:10:2] for entry in log]))
    assert seen[0] == seen[1]
    return _parsed(seen[0][0])[1:]


def _parsed(replies: bytes) -> list[Any]:
    reader = hiredis.Reader()
    reader.feed(replies)
    values = []
    while (value := reader.gets()) is not False:
        values.append(value)
    return values


@pytest.mark.parametrize("rules", RULES)
def test_pipelining_does_not_change_what_scripts_may_do(new_peer: Any, rules: str) -> None:
    rng, requests = random.Random(rules), []
    for _ in range(300):
        keys = rng.sample(KEYS, rng.randrange(3))
        count = rng.choice([b"%d" % len(keys)] * 9 + [b"9", b"x"])
        requests.append([rng.choice([b"EVAL", b"EVAL_RO"]), rng.choice(SCRIPTS), count, *keys])
    assert len(_replies_either_way(new_peer, rules, requests)) == len(requests)


@pytest.mark.parametrize("rules", RULES)
def test_scripts_may_do_what_their_user_may(new_peer: Any, rules: str) -> None:
    rng, rules = random.Random(rules), rules + " +eval"
    requests = [argv for _ in range(300) if (argv := _request(rng))[0] != b"EVAL" and argv != [b"GET"]]
    scripts = [[b"EVAL", b"return redis.pcall(unpack(ARGV))", b"0", *argv] for argv in requests]
    direct, scripted = (_replies_either_way(new_peer, rules, each) for each in (requests, scripts))
    for argv, one, other in zip(requests, direct, scripted, strict=True):
        assert ("permissions" in str(one)) == ("permissions" in str(other)), (argv, one, other)


LIMITED = [
    "~* &* +@all db=0,2",
    "~app:* +@all -@admin db=1 (+@read +select ~* db=0)",
    "~* +@all resetdbs (+@all db=3 ~log:*)",
]


def _request_of_databases(rng: random.Random) -> list[bytes]:
    one, number = rng.choice(KEYS), b"%d" % rng.randrange(4)
    return rng.choice(
        [
            [b"SELECT", number],
            [b"select", number],
            [b"GET", one],
            [b"SET", one, number],
            [b"INCR", one],
            [b"DBSIZE"],
            [b"KEYS", b"a*"],
            [b"MOVE", one, number],
            [b"COPY", one, one, b"DB", number],
            [b"COPY", one, rng.choice(KEYS)],
            [b"FLUSHDB"],
            [b"FLUSHALL"],
            [b"SWAPDB", number, b"0"],
            [b"PING"],
            [b"MULTI"],
            [b"EXEC"],
            [b"EXEC"],
            [b"EVAL", b"return redis.pcall('GET', KEYS[1])", b"1", one],
            [
                b"EVAL",
                b"redis.call('SELECT', ARGV[1]) return redis.pcall('INCR', KEYS[1])",
                b"1",
                one,
                number,
            ],
        ]
    )


@pytest.mark.parametrize("rules", LIMITED)
def test_permissions_are_those_of_the_database_that_is_selected(new_peer: Any, rules: str) -> None:
    """Also of one that a transaction or a script has selected."""
    rng = random.Random(rules)
    replies = _replies_either_way(new_peer, rules, [_request_of_databases(rng) for _ in range(1500)])
    assert sum("NOPERM No permissions to access database" in str(reply) for reply in replies) > 100


def test_no_command_reaches_another_database(new_peer: Any) -> None:
    """What is there stays as it was, and nothing of it is told."""
    rng = random.Random(9)
    peer = new_peer()

    def ask(*args: bytes) -> bytes:
        return bytes(peer.exchange([hiredis.pack_command(args)]))

    for index in (b"1", b"3"):
        ask(b"SELECT", index)
        for key in KEYS:
            ask(b"SET", key, b"secret")
    ask(b"SELECT", b"0")
    ask(b"ACL", b"SETUSER", b"app", b"on", b"nopass", b"~*", b"+@all", b"-acl", b"db=0,2")
    ask(b"AUTH", b"app", b"x")
    for _ in range(3000):
        assert b"secret" not in ask(*_request_of_databases(rng))
    for index in (1, 3):
        database = peer.node.databases[index]
        assert {key: database.peek(key, key_slot(key), 0) for key in KEYS} == dict.fromkeys(KEYS, b"secret")
        assert database.count == len(KEYS)


def test_a_change_holds_for_the_next_command(new_peer: Any) -> None:
    peer = new_peer()
    acl, get = peer.node.acl, hiredis.pack_command(("GET", "k"))
    admin = peer.another().client
    acl.set_user(admin, b"app", [b"on", b"nopass", b"~*", b"+@all", b"-flushall"])
    assert peer.exchange([hiredis.pack_command(("AUTH", "app", "x")), get]) == b"+OK\r\n$-1\r\n"
    acl.set_user(admin, b"app", [b"-get"])
    assert peer.exchange([get]).startswith(b"-NOPERM")
    acl.set_user(admin, b"app", [b"+get", b"resetkeys", b"~a*"])
    assert peer.exchange([get]).startswith(b"-NOPERM")
    assert peer.exchange([hiredis.pack_command(("GET", "a"))]) == b"$-1\r\n"
