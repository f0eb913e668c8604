"""Hashes that share their field names: clients see no difference, and nothing leaks."""

import gc
import random
import struct

import pytest

from node.engine.core import lazyfree, templates
from node.engine.core.memory import counted_bytes
from node.formats.stream_marks import TEMPLATE, TEMPLATE_LEASE_S

NAMES = [b"shared%d" % number for number in range(10)]


class Usage:
    """Templates are global, so these count from the start of the test."""

    def __init__(self):
        self._before = templates.usage()

    count = property(lambda self: templates.usage()[0] - self._before[0])
    bytes = property(lambda self: templates.usage()[1] - self._before[1])
    users = property(lambda self: templates.usage()[2] - self._before[2])


@pytest.fixture(scope="module", autouse=True)
def without_earlier_nodes():
    gc.collect()
    while lazyfree.free_for(1):
        pass


@pytest.fixture
def usage(client, node):
    node.clock.is_stopped = True
    templates.purge()
    usage = Usage()
    yield usage
    client.call("FLUSHALL", "SYNC")
    client.call("MEMORY", "PURGE")
    assert (usage.count, usage.bytes, usage.users) == (0, 0, 0)


def flat(pairs):
    return [each for pair in pairs for each in pair]


def ones(names):
    return flat((name, b"1") for name in names)


def share(client, usage, names, prefix="key"):
    """Stores hashes until one shares its names; returns its key."""
    before = usage.users
    for number in range(1000):
        client.call("HSET", f"{prefix}:{number}", *ones(names))
        if usage.users > before:
            return f"{prefix}:{number}"
    raise AssertionError("the names are not shared")


WAYS = {
    "at once": lambda key: [("HSET", key, *ones(NAMES))],
    "in halves": lambda key: [("HMSET", key, *ones(NAMES[:5])), ("HSET", key, *ones(NAMES[5:]))],
    "with a repeated name": lambda key: [("HSET", key, *ones(NAMES + NAMES[:1]))],
    "HSETNX": lambda key: [("HSETNX", key, name, 1) for name in NAMES],
    "HINCRBY": lambda key: [("HINCRBY", key, name, 1) for name in NAMES],
    "HSETEX": lambda key: [("HSETEX", key, "EX", 1000, "FIELDS", 10, *ones(NAMES))],
    "HDEL": lambda key: [("HSET", key, "first", 1, *ones(NAMES)), ("HDEL", key, "first")],
    "a temporary field": lambda key: [("HSET", key, *ones(NAMES)), ("HSET", key, key, 1), ("HDEL", key, key)],
}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("is_interleaved", [False, True])
def test_names_are_shared_however_hashes_are_built(client, usage, way, is_interleaved):
    histories = [WAYS[way](f"key:{number}") for number in range(200)]
    for request in flat(zip(*histories, strict=True) if is_interleaved else histories):
        client.call(*request)
    assert usage.users > 150
    assert client.call("HGETALL", "key:199") == ones(NAMES)
    assert client.call("DUMP", "key:199") == client.call("DUMP", "key:0")
    assert client.call("MEMORY", "USAGE", "key:199") < client.call("MEMORY", "USAGE", "key:0")


@pytest.mark.parametrize("count", [1, 48, 49, 512])
def test_restored_hashes_share_names(client, usage, count):
    pairs = ones(b"%d" % number for number in range(count))
    client.call("HSET", "source", *pairs)
    payload = client.call("DUMP", "source")
    for number in range(30):
        client.call("RESTORE", number, 0, payload)
    assert usage.users == 30
    assert client.call("HGETALL", 0) == client.call("HGETALL", 29) == pairs


def test_restored_hashes_take_a_later_template_unless_they_have_changed(client, usage):
    def restore(key, names):
        client.call("HSET", key, *ones(names))
        payload = client.call("DUMP", key)
        client.call("MEMORY", "PURGE")  # so that no template is inferred yet
        client.call("RESTORE", key, 5000, payload, "REPLACE")

    for key in ("deleted", "string", "longer", "timed"):
        restore(key, NAMES)
    restore("shorter", NAMES[2:])
    client.call("DEL", "deleted")
    client.call("SET", "string", "text")
    client.call("HSET", "longer", "more", 1)
    client.call("HPEXPIRE", "timed", 3000, "FIELDS", 1, NAMES[1])
    before = {key: client.call("DUMP", key) for key in client.call("KEYS", "*")}
    client.call("SELECT", 1)
    share(client, usage, NAMES)
    restore("last", NAMES)
    client.call("FLUSHDB", "SYNC")
    client.call("SELECT", 0)
    assert usage.users == 2
    assert {key: client.call("DUMP", key) for key in before} == before
    assert client.call("PTTL", "timed") == 5000
    assert client.call("HPTTL", "timed", "FIELDS", 2, *NAMES[:2]) == [-1, 3000]


def test_restored_hashes_soon_share_long_names_in_a_crowded_registry(client, usage):
    for number in range(1000):
        templates.adopt(b"\x04%04d" % number)
    client.call("HSET", "source", *(f"{number:060}" for number in range(40)))
    payload = client.call("DUMP", "source")
    for number in range(10):
        client.call("RESTORE", number, 0, payload)
    assert usage.users == 10


def test_removing_fields_never_makes_a_hash_longer(client, usage):
    names = [b"%d" % number for number in range(101)]
    key = share(client, usage, names)
    size = client.call("MEMORY", "USAGE", key)
    for name in random.sample(names, 100):
        client.call("HDEL", key, name)
        names.remove(name)
        before, size = size, client.call("MEMORY", "USAGE", key)
        assert size <= before
        assert (client.call("HLEN", key), client.call("HGETALL", key)) == (len(names), ones(names))
    assert usage.users == 0


@pytest.mark.costly
@pytest.mark.parametrize("order_count", [2, 24, 300])
def test_restored_hashes_with_gaps_get_a_template_for_each_order(client, usage, order_count):
    chance, names = random.Random(1), [b"optional%d" % each for each in range(20)]
    orders = [chance.sample(names, 20) for _ in range(order_count)]
    payloads = []
    for number in range(2000 + 30 * order_count):
        gone = chance.sample(names, 4)
        client.call("HSET", "k", *ones(name for name in orders[number % order_count] if name not in gone))
        payloads.append(client.call("DUMP", "k"))
        client.call("DEL", "k")
    templates.purge()
    for number, payload in enumerate(payloads):
        client.call("RESTORE", number, 0, payload)
    assert usage.users > 0.95 * len(payloads)


@pytest.mark.parametrize("count", [8, 20, 37])
def test_parts_of_one_list_come_to_share_it(client, usage, count):
    for number in range(1000):
        names = [b"optional%d" % each for each in sorted(random.sample(range(40), count))]
        client.call("HSET", number, *ones(names))
        assert client.call("HKEYS", number) == names
    assert usage.users > 600
    assert usage.count < 40


def test_a_payload_keeps_the_order_of_fields_that_expire(client):
    for name, seconds in (("a", 200), ("b", 300), ("c", 100)):
        client.call("HSETEX", "key", "EX", seconds, "FIELDS", 1, name, 1)
    client.call("RESTORE", "copy", 0, client.call("DUMP", "key"))
    assert client.call("HKEYS", "copy") == [b"a", b"b", b"c"]
    assert client.call("OBJECT", "ENCODING", "copy") == b"listpackex"


@pytest.mark.parametrize(
    "hint",
    [
        b"",
        b"\2a",
        b"\1a\1a",
        b"\xff\1",
        b"\xff" * 300,
        b"\xff\1\0\0\0" + b"a" * 295,
        b"\0" * 513,
        b"a" * 9800,
    ],
    ids=range(8),
)
def test_a_damaged_hint_is_ignored(usage, hint):
    templates.adopt(hint)
    assert usage.count == 0


TWINS = [struct.pack("<4f", 1, 2, 3, 4), struct.pack("<4f", 1, -2, -3, -4)]  # their hashes always collide


@pytest.mark.parametrize("way", ["at once", "HSET", "HDEL", "RESTORE"])
def test_names_with_the_same_fingerprint_are_told_apart(client, usage, way):
    wanted = [*NAMES, TWINS[1]]
    share(client, usage, [*NAMES, TWINS[0]], "twin")
    key = "key"
    if way == "HSET":
        key = share(client, usage, NAMES)
        client.call("HSET", key, TWINS[1], 1)
    elif way == "HDEL":
        key = share(client, usage, [*wanted, b"last"])
        client.call("HDEL", key, "last")
    else:
        client.call("HSET", key, *ones(wanted))
    if way == "RESTORE":
        client.call("RESTORE", key, 0, client.call("DUMP", key), "REPLACE")
    assert client.call("HKEYS", key) == wanted


@pytest.mark.parametrize("count", [1, 60])
def test_a_restored_hash_with_colliding_names_stays_a_listpack(client, count):
    names = TWINS + [b"%d" % number for number in range(count)]
    client.call("HSET", "source", *ones(names))
    client.call("RESTORE", "copy", 0, client.call("DUMP", "source"))
    assert client.call("OBJECT", "ENCODING", "copy") == b"listpack"
    assert client.call("HKEYS", "copy") == names


def test_unique_names_get_no_template(client, usage):
    for number in range(300):
        for _ in range(6):
            client.call("DEL", number)
            client.call("HSET", number, *ones(b"%d:%b" % (number, name) for name in NAMES))
    assert usage.count == 0


def test_names_beyond_the_limit_get_no_template(client, usage):
    pairs = ones(b"%060d" % number for number in range(140))
    for number in range(20):
        client.call("HSET", number, *pairs)
    assert usage.count == 0
    assert client.call("HGETALL", 19) == pairs


def test_rare_names_neither_fill_the_registry_nor_keep_common_ones_out(client, usage):
    for number in range(8000):
        client.call("HSET", number, number // 8, 1)
    assert usage.count < 100
    share(client, usage, NAMES)


def test_the_timer_frees_unused_templates(client, node, usage):
    kept = share(client, usage, NAMES, "kept")
    for group in range(25):
        names = [b"%030d%030d" % (group, number) for number in range(120)]
        client.call("DEL", share(client, usage, names, group))
    before, unused_bytes = counted_bytes(), usage.bytes
    sweep = node.template_hints.sweep
    assert sweep in node.cron.every_second
    sweep()
    node.loading.begin(0)
    sweep()
    node.loading.end()
    assert usage.count == 26
    sweep()
    assert usage.count == 1
    assert before - counted_bytes() >= unused_bytes - usage.bytes > 150_000
    assert client.call("HGETALL", kept) == ones(NAMES)


def test_hinted_templates_wait_for_their_hashes_until_the_lease_ends(client, node, usage):
    hints = [TEMPLATE + b"\x04%04d" % number for number in range(1100)]
    client.call("PING", hints[0])  # only a primary's counts
    client.call("_HINT", "unknown", TEMPLATE, TEMPLATE + b"\x95\x90\1\1\1\1")
    assert usage.count == 0
    client.call("_HINT", *hints)
    for _ in range(TEMPLATE_LEASE_S):
        node.template_hints.sweep()
    assert usage.count == 1100
    for _ in range(2):
        node.template_hints.sweep()
    assert usage.count == 0


def test_a_python_object_keeps_its_template(client, node, usage):
    key, database = share(client, usage, NAMES).encode(), node.databases[0]
    value = database.peek(key, database.key_slot(key), 0).copy()
    client.call("FLUSHALL", "SYNC")
    templates.purge()
    assert (usage.count, usage.users) == (1, 1)
    assert list(value) == NAMES


def test_evicted_hashes_release_their_template(client, usage):
    key = share(client, usage, NAMES)
    client.call("CONFIG", "SET", "maxmemory-policy", "allkeys-lru", "maxmemory", "100gb")
    assert client.call("HGETALL", key) == ones(NAMES)  # the record gets LRU data
    assert usage.users == 1
    client.call("CONFIG", "SET", "maxmemory-eviction-tenacity", 100, "maxmemory", 1)
    assert client.call("DBSIZE") == usage.users == 0
    client.call("CONFIG", "SET", "maxmemory", 0)


def test_a_session_with_a_long_token_stays_small_but_is_a_hashtable(client, usage):
    for number in range(30):
        client.call("HSET", number, *ones(NAMES), "token", "t" * 200)
    assert usage.users > 20
    assert client.call("MEMORY", "USAGE", 29) < 320
    client.call("HDEL", 29, "token")
    for key in (0, 28, 29):
        assert client.call("OBJECT", "ENCODING", key) == b"hashtable"
        assert client.call("DUMP", key)[0] == 4  # RDB_TYPE_HASH


class Model:
    """Hashes with few different lists of names. Each maps a name to its value and its expiry time, or -1."""

    def __init__(self, client, node, seed):
        self.rng = rng = random.Random(seed)
        self.call, self.node = client.call, node
        self.hashes = {}
        self.hashtables = set()
        self.longest = rng.choice([64, 64, 100_000])
        self.sizes = [*range(19), *[0, 14, 15] * 5, 64, *rng.choice([[], [65], [254, 255, 1500], [70_000]])]
        names = [b"", b"a", b"ab", b"abc", b"7", b"\xff\0", b"n" * 16, b"n" * 17, b"n" * 255, *NAMES]
        self.names = rng.sample(names, rng.choice([2, 4, 7, 12]))
        self.call("CONFIG", "SET", "hash-max-listpack-value", self.longest)

    def _forget(self, key, names=None):
        fields = self.hashes.get(key, {})
        for name in list(fields) if names is None else names:
            fields.pop(name, None)
        if not fields:
            self.hashes.pop(key, None)
            self.hashtables.discard(key)

    def _note_encoding(self, key):
        if any(max(len(name), len(text)) > self.longest for name, (text, _) in self.hashes[key].items()):
            self.hashtables.add(key)

    def create(self, key, _):
        self.call(*self.rng.choice([("UNLINK", key), ("SET", key, "v" * self.rng.randrange(40))]))
        self.call("DEL", key)
        self._forget(key)
        self.set(key, self.names[1:])

    def set(self, key, names):
        given = {name: self.rng.randbytes(self.rng.choice(self.sizes)) for name in names}
        fields = self.hashes.setdefault(key, {})
        assert self.call("HSET", key, *flat(given.items())) == len(given.keys() - fields.keys())
        fields |= {name: (text, -1) for name, text in given.items()}
        self._note_encoding(key)

    def remove(self, key, names):
        assert self.call("HDEL", key, *names) == len(self.hashes.get(key, {}).keys() & names)
        self._forget(key, names)

    def expire(self, key, names):
        at, fields = self.node.clock.now_ms + self.rng.choice([5, 30]), self.hashes.get(key, {})
        self.call("HPEXPIREAT", key, at, "FIELDS", len(names), *names)
        fields |= {name: (fields[name][0], at) for name in names if name in fields}

    def wait(self, *_):
        self.node.clock.now_ms += 1
        if self.rng.random() < 0.3:
            self.node.cron.expire(1.0)
        for key, fields in list(self.hashes.items()):
            self._forget(key, [name for name, (_, at) in fields.items() if 0 < at <= self.node.clock.now_ms])

    def move(self, key, _):
        if key in self.hashes:
            self.call(*self.rng.choice([("EXPIRE", key, 1000), ("PERSIST", key)]))
            self.call("COPY", key, "other")
            self.call("RENAME", "other", key)

    def restore(self, key, _):
        if key in self.hashes:
            self.call("HLEN", key)  # removes expired fields
            self.call("RESTORE", key, 0, self.call("DUMP", key), "REPLACE")
            # A payload may have the order of a table.
            order = self.call("HKEYS", key)
            self.hashes[key] = dict(sorted(self.hashes[key].items(), key=lambda pair: order.index(pair[0])))
            self.hashtables.discard(key)
            self._note_encoding(key)

    def check(self, key):
        fields = self.hashes.get(key, {})
        texts, times = zip(*(fields.get(name, (None, -2)) for name in self.names), strict=True)
        assert self.call("HMGET", key, *self.names) == list(texts)
        assert self.call("HPEXPIRETIME", key, "FIELDS", len(self.names), *self.names) == list(times)
        assert self.call("HLEN", key) == len(fields)
        found, encoding = self.call("HGETALL", key), self.call("OBJECT", "ENCODING", key)
        pairs = [(name, text) for name, (text, _) in fields.items()]
        if key in self.hashtables:
            assert sorted(zip(found[::2], found[1::2], strict=True)) == sorted(pairs)
            assert encoding == b"hashtable"
        elif fields:
            assert found == flat(pairs)
            assert encoding == (b"listpackex" if max(times) > 0 else b"listpack")


def run_history(client, node, usage, seed):
    model = Model(client, node, seed)
    rng, most_users = model.rng, 0
    steps = [model.create, model.set, model.remove] * 2 + [model.move, model.restore]
    steps += [model.expire, model.wait] * (seed % 2)
    for _ in range(60):
        step, names = rng.choice(steps), rng.sample(model.names, rng.randint(1, 2))
        for key in rng.sample(range(14), rng.choice([1, 14, 14])):
            step(key, names)
            model.check(key)
        most_users = max(most_users, usage.users)
        if rng.random() < 0.1:
            templates.purge()  # a missing count would free a template that is in use
    node.databases[0].check()
    assert most_users


@pytest.mark.parametrize("seed", range(10))
def test_random_histories(client, node, usage, seed):
    run_history(client, node, usage, seed)


@pytest.mark.slow
def test_many_random_histories(client, node, usage):
    for seed in range(10, 400):
        print("seed", seed)
        run_history(client, node, usage, seed)
        client.call("FLUSHALL", "SYNC")
        assert usage.users == 0
        templates.purge()
