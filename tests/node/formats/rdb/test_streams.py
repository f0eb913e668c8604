"""Streams as RDB values: every version, damage, and a real server's opinion."""

import json
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import pytest
import redis

import listpacks
from made_streams import Maker
from node.engine.streams.object import Stream, format_id
from node.formats.rdb.crc64 import crc64
from node.formats.rdb.errors import RdbError
from node.formats.rdb.file import Key, RdbReader
from node.formats.rdb.primitives import Reader, Writer
from node.formats.rdb.value import dump_payload, load_payload, read_value

_FIXTURES = Path(__file__).parents[3] / "fixtures" / "rdb"
_UNKNOWN = (1 << 64) - 1
NEVER_MS = -1


def _id(text: str) -> int:
    ms, _, seq = text.partition("-")
    return make_id(int(ms), int(seq))


def make_id(ms: int, seq: int) -> int:
    return ms << 64 | seq


def _plain(stream: Stream) -> Any:
    """Everything there is in a stream, but for when consumers were last active."""
    groups = {
        name: (
            group.last_id,
            group.entries_read,
            {consumer: each.seen_ms for consumer, each in group.consumers.items()},
            group.pending,
            group.given_back,
        )
        for name, group in stream.groups.items()
    }
    ids = (stream.first_id, stream.last_id, stream.max_deleted_id, stream.entries_added)
    return stream.entries(), ids, groups, stream.producers


def _sample(seed: int, entries: int = 60, newest: bool = False) -> Stream:
    """Texts of all encodings of listpacks, several nodes, removed entries, groups. `newest`: also what only
    Redis 8.8 keeps.
    """
    rng = Random(seed)
    texts = [b"", b"f", b"field", b"\xff\x00", b"x" * 63, b"x" * 64, b"x" * 130, b"x" * 5000, b"007", b"-0"]
    texts += [b"%d" % (sign << bits) for bits in (0, 6, 7, 12, 13, 15, 23, 31, 62) for sign in (1, -1)]
    maker = Maker(node_entries=rng.choice([3, 7, 100]))
    maker.run(b"XGROUP|CREATE", b"first", 0, b"MKSTREAM")
    ids = [0]
    for _ in range(rng.randrange(entries)):
        step = rng.choice([1, 1, 1 << 64, 1 << 64, (1 << 64) + 5, (1 << 70) - 9, 1 << 90])
        items = (
            [b"f", rng.choice(texts)] if rng.random() < 0.6 else rng.choices(texts, k=rng.choice([2, 4, 6]))
        )
        ids.append(ids[-1] + step)
        maker.run(b"XADD", format_id(ids[-1]), *items)
    for name in rng.sample([b"g", b"h", b"", b"\xff"], rng.randrange(4)):
        maker.run(b"XGROUP|CREATE", name, format_id(rng.choice(ids)), b"ENTRIESREAD", rng.choice([-1, 0, 7]))
        for consumer in rng.sample([b"c", b"d", b"\x00", b"12"], rng.randrange(4)):
            some = [format_id(id) for id in rng.sample(ids, len(ids) // 3 + 1)]
            count, time_ms = rng.choice([1, 5, 70_000]), rng.randrange(1 << 40)
            maker.run(b"XCLAIM", name, consumer, 0, *some, b"FORCE", b"RETRYCOUNT", count, b"TIME", time_ms)
        if newest:
            some = [format_id(id) for id in rng.sample(ids, len(ids) // 4 + 1)]
            maker.run(b"XNACK", name, rng.choice([b"FAIL", b"FATAL"]), b"IDS", len(some), *some)
    if newest and rng.random() < 0.7:
        _produce(maker, rng, ids)
    gone = [format_id(id) for id in rng.sample(ids, len(ids) // 4 + 1)]
    maker.run(b"XDEL", *gone)
    maker.run(b"XTRIM", b"MAXLEN", max(len(maker.stream) - rng.randrange(5), 0))
    return maker.stream


def _produce(maker: Maker, rng: Random, ids: list[int]) -> None:
    """Producers name themselves, and the IDs that they gave entries."""
    if rng.random() < 0.5:
        maker.run(
            b"XCFGSET", b"IDMP-DURATION", rng.randrange(1, 86_401), b"IDMP-MAXSIZE", rng.randrange(1, 99)
        )
    for number in range(rng.randrange(30)):
        name, given = rng.choice([b"p", b"12", b"q" * 70]), rng.choice([b"", b"x" * 99]) + b"%d" % number
        if (id := rng.choice(ids)) in maker.stream:
            maker.run(b"XIDMPRECORD", name, given, format_id(id))


def _sealed(type_code: int, body: bytes) -> bytes:
    payload = bytes([type_code]) + body + b"\x0b\x00"
    return payload + crc64(payload).to_bytes(8, "little")


class Body(Writer):
    """A body made by hand."""

    def __init__(self) -> None:
        super().__init__(compress=False)

    def lengths(self, *numbers: int) -> Body:
        for number in numbers:
            self.write_length(number)
        return self

    def node(self, base: int, *parts: bytes) -> Body:
        self.write_string(base.to_bytes(16, "big"))
        self.write_string(listpacks.encode(parts))
        return self

    def text(self, text: bytes) -> Body:
        self.write_string(text)
        return self

    def raw(self, data: bytes) -> Body:
        self.out += data
        return self

    def id(self, id: int) -> Body:
        return self.raw(id.to_bytes(16, "big"))

    def time(self, time_ms: int) -> Body:
        return self.raw(time_ms.to_bytes(8, "little", signed=True))


def _load(type_code: int, body: Writer) -> Stream:
    value = load_payload(_sealed(type_code, bytes(body.out)))
    assert isinstance(value, Stream)
    value.check()
    return value


# Two entries of the node's fields, one removed between them, one of its own field.
PARTS = b"""
    3 1 1 f 0
    2 0 0 v1 4
    3 0 1 gone 4
    2 1 -1 v2 4
    0 2 0 1 g w 6
""".split()
BASE = make_id(5, 3)
ENTRIES = [(BASE, [b"f", b"v1"]), (make_id(6, 2), [b"f", b"v2"]), (make_id(7, 3), [b"g", b"w"])]


def _three() -> Body:
    """The nodes of a stream, its length and its last id."""
    return Body().lengths(1).node(BASE, *PARTS).lengths(3, 7, 3)


# --- versions
# ------------------------------------------------------------------------------


def test_version_1_has_no_counts_and_they_are_worked_out() -> None:
    body = _three().lengths(2).text(b"g").lengths(5, 3).lengths(1).id(BASE).time(77).lengths(4)
    body.lengths(1).text(b"c").time(88).lengths(1).id(BASE)
    body.text(b"h").lengths(6, 9).lengths(0).lengths(0)
    stream = _load(15, body)
    assert [tuple(entry) for entry in stream.entries()] == ENTRIES
    assert (stream.first_id, stream.last_id, stream.max_deleted_id) == (BASE, make_id(7, 3), 0)
    assert stream.entries_added == 3
    assert {name: group.entries_read for name, group in stream.groups.items()} == {b"g": 1, b"h": None}
    consumer = stream.groups[b"g"].consumers[b"c"]
    assert (consumer.seen_ms, consumer.active_ms) == (88, 88)
    assert stream.groups[b"g"].pending == {BASE: (b"c", 77, 4)}


def test_version_2_has_counts() -> None:
    body = _three().lengths(5, 3, 5, 4, 4).lengths(2)
    body.text(b"g").lengths(5, 3, 1).lengths(0).lengths(1).text(b"c").time(88).lengths(0)
    body.text(b"h").lengths(6, 9, _UNKNOWN).lengths(0).lengths(0)
    stream = _load(19, body)
    assert (stream.max_deleted_id, stream.entries_added) == (make_id(5, 4), 4)
    assert {name: group.entries_read for name, group in stream.groups.items()} == {b"g": 1, b"h": None}
    assert stream.groups[b"g"].consumers[b"c"].active_ms == 88


def test_version_3_has_when_a_consumer_was_active() -> None:
    body = _three().lengths(5, 3, 5, 4, 4).lengths(1).text(b"g").lengths(5, 3, 1).lengths(0).lengths(2)
    body.text(b"c").time(88).time(99).lengths(0).text(b"d").time(88).time(-1).lengths(0)
    consumers = _load(21, body).groups[b"g"].consumers
    assert (consumers[b"c"].active_ms, consumers[b"d"].active_ms) == (99, NEVER_MS)


def _producers() -> Body:
    """One with two entries that it may try to add again; what was set and counted stands around it."""
    return (
        Body()
        .lengths(100, 50, 1)
        .text(b"p")
        .lengths(2)
        .text(b"1")
        .lengths(5, 3)
        .text(b"x")
        .lengths(7, 3, 9, 0)
    )


def test_version_4_has_ids_of_producers() -> None:
    body = _three().lengths(5, 3, 5, 4, 4).lengths(1).text(b"g").lengths(5, 3, 1).lengths(0).lengths(1)
    body.text(b"c").time(88).time(99).lengths(0).raw(bytes(_producers().out))
    stream = _load(26, body)
    assert [tuple(entry) for entry in stream.entries()] == ENTRIES
    assert stream.groups[b"g"].consumers[b"c"].active_ms == 99
    assert stream.producers == (100, 50, 9, 0, {b"p": [(b"1", make_id(5, 3)), (b"x", make_id(7, 3))]})


def test_a_stream_without_producers_has_none() -> None:
    """Redis saves its settings all the same."""
    body = _three().lengths(5, 3, 5, 4, 4).lengths(0)
    assert _load(26, body.lengths(100, 100, 0, 0, 0)).producers is None


@pytest.mark.parametrize("settings", [(0, 100), (100, 0), (86_401, 100), (100, 10_001)])
def test_settings_for_producers_that_cannot_be_are_an_error(settings: tuple[int, int]) -> None:
    body = _three().lengths(5, 3, 5, 4, 4).lengths(0).lengths(*settings, 0, 0, 0)
    with pytest.raises(RdbError, match="settings for idempotent producers"):
        _load(26, body)


@pytest.mark.parametrize("others", [[], [b"c"], [b"c", b""]])
def test_version_5_has_entries_that_a_consumer_gave_back(others: list[bytes]) -> None:
    """They stay pending, for nobody: not for the consumer with the empty name either."""
    last = make_id(7, 3)
    body = _three().lengths(5, 3, 5, 4, 4).lengths(1).text(b"g").lengths(7, 3, 3)
    body.lengths(2).id(BASE).time(0).lengths((1 << 63) - 1).id(last).time(77).lengths(2)
    body.lengths(len(others))
    for number, name in enumerate(others):
        body.text(name).time(88).time(99).lengths(int(not number))
        if not number:
            body.id(last)
    given_back = [BASE] if others else [last, BASE]  # as it happened
    body.lengths(len(given_back))
    for id in given_back:
        body.id(id)
    group = _load(27, body.raw(bytes(_producers().out))).groups[b"g"]
    assert sorted(group.consumers) == sorted(others)
    assert group.given_back == given_back
    assert group.pending[BASE] == (None, 0, (1 << 63) - 1)
    assert group.pending[last] == ((b"c", 77, 2) if others else (None, 0, 2))


def _given_back(*ids: int) -> Body:
    """Two entries are pending, one of them for a consumer."""
    body = _three().lengths(5, 3, 5, 4, 4).lengths(1).text(b"g").lengths(7, 3, 3)
    body.lengths(2).id(BASE).time(0).lengths(1).id(make_id(7, 3)).time(77).lengths(2)
    body.lengths(1).text(b"c").time(88).time(99).lengths(1).id(make_id(7, 3)).lengths(len(ids))
    for id in ids:
        body.id(id)
    return body


@pytest.mark.parametrize("ids", [(3,), (BASE, BASE), (make_id(7, 3),)])
def test_an_entry_given_back_that_cannot_be(ids: tuple[int, ...]) -> None:
    """It is not pending, listed twice, or a consumer's."""
    with pytest.raises(RdbError, match=r"a released \(XNACK\) entry that is not pending"):
        _load(27, _given_back(*ids).raw(bytes(_producers().out)))


def test_pending_entries_without_a_consumer_go_unless_released() -> None:
    body = _given_back().raw(bytes(_producers().out))
    assert list(_load(27, body).groups[b"g"].pending) == [make_id(7, 3)]


def test_the_oldest_version_is_written_that_holds_all() -> None:
    """Others read the second one since 2022."""
    maker = Maker()
    maker.run(b"XADD", b"1-1", b"f", b"v")
    maker.run(b"XGROUP|CREATE", b"g", 0)
    maker.read(b"g", b"c", 1)
    assert dump_payload(maker.stream)[0] == 19
    maker.run(b"XNACK", b"g", b"FAIL", b"IDS", 1, b"1-1")
    assert dump_payload(maker.stream)[0] == 27
    maker.run(b"XACK", b"g", b"1-1")
    assert dump_payload(maker.stream)[0] == 19
    maker.run(b"XIDMPRECORD", b"p", b"i", b"1-1")
    assert dump_payload(maker.stream)[0] == 26


def test_a_node_of_removed_entries_only_is_left_out() -> None:
    gone = b"0 1 1 f 0 3 0 0 gone 4".split()
    body = Body().lengths(2).node(1, *gone).node(BASE, *PARTS).lengths(3, 7, 3).lengths(0)
    assert [tuple(entry) for entry in _load(15, body).entries()] == ENTRIES


def test_removed_entries_still_count_in_a_node_that_was_loaded() -> None:
    """As they do where it comes from: it says when the next node begins."""
    payload = dump_payload(_load(15, _three().lengths(0)), compress=False)
    assert listpacks.encode(PARTS) in payload


@pytest.mark.parametrize("seed", range(60))
def test_what_is_written_is_read(seed: int) -> None:
    stream = _sample(seed, newest=seed % 2 == 1)
    stream.check()
    loaded = load_payload(dump_payload(stream))
    assert isinstance(loaded, Stream)
    loaded.check()
    assert _plain(loaded) == _plain(stream)
    assert dump_payload(loaded) == dump_payload(stream)


# --- recorded files
# ------------------------------------------------------------------------------


@pytest.mark.parametrize("name", ["redis-7.0.15", "valkey"])
def test_recorded_streams_are_as_recorded(name: str) -> None:
    recorded = json.loads((_FIXTURES / f"{name}.json").read_text())
    streams = {key.encode(): entry for key, entry in recorded.items() if entry["type"] == "stream"}
    reader = RdbReader()
    items = [*reader.feed((_FIXTURES / f"{name}.rdb").read_bytes()), *reader.close()]
    values = {item.key: item.value for item in items if isinstance(item, Key) and item.key in streams}
    assert values.keys() == streams.keys()
    assert len(values) >= 2
    for key, value in values.items():
        assert isinstance(value, Stream)
        _check_recorded(value, streams[key])
        assert load_payload(dump_payload(value)).entries() == value.entries()


def _check_recorded(stream: Stream, entry: dict[str, Any]) -> None:
    stream.check()
    expected = [
        (_id(id), [text.encode("latin-1") for pair in pairs for text in pair]) for id, pairs in entry["value"]
    ]
    assert [tuple(each) for each in stream.entries()] == expected
    assert format_id(stream.last_id).decode() == entry["last_id"]
    assert format_id(stream.max_deleted_id).decode() == entry["max_deleted_id"]
    assert stream.entries_added == entry["entries_added"]
    groups = [
        {
            "name": name.decode(),
            "consumers": len(group.consumers),
            "pending": len(group.pending),
            "last-delivered-id": format_id(group.last_id).decode(),
            "entries-read": group.entries_read,
            "lag": group.lag,
        }
        for name, group in stream.groups.items()
    ]
    assert groups == entry["groups"]
    pending = {
        name.decode(): [
            [format_id(id).decode(), each.consumer.decode(), each.times] for id, each in group.pending.items()
        ]
        for name, group in stream.groups.items()
    }
    assert pending == entry["pending"]


# --- damage
# ------------------------------------------------------------------------------


BROKEN: dict[str, Callable[[], Body]] = {
    "short base": lambda: Body().lengths(1).text(b"x" * 15).text(listpacks.encode(PARTS)).lengths(3, 7, 3, 0),
    "no listpack": lambda: Body().lengths(1).text(bytes(16)).text(b"x" * 9).lengths(3, 7, 3, 0),
    "empty listpack": lambda: Body().lengths(1).node(BASE).lengths(0, 7, 3, 0),
    "a length without entries": lambda: Body().lengths(0, 3, 7, 3, 0),
    "nodes out of order": lambda: (
        Body().lengths(2).node(make_id(7, 2), *PARTS).node(make_id(7, 3), *PARTS).lengths(6, 99, 0, 0)
    ),
    "negative fields": lambda: Body().lengths(1).node(BASE, b"1", b"0", b"-1", b"0").lengths(1, 7, 3, 0),
    "negative own fields": lambda: (
        Body().lengths(1).node(BASE, *b"1 0 1 f 0 0 0 0 -1 2".split()).lengths(1, 7, 3, 0)
    ),
    "no end of fields": lambda: (
        Body().lengths(1).node(BASE, *b"1 0 1 f 1 2 0 0 v 4".split()).lengths(1, 7, 3, 0)
    ),
    "wrong size behind": lambda: (
        Body().lengths(1).node(BASE, *b"1 0 1 f 0 2 0 0 v 5".split()).lengths(1, 7, 3, 0)
    ),
    "ids out of order": lambda: (
        Body().lengths(1).node(BASE, *b"2 0 1 f 0 2 0 1 v 4 2 0 0 v 4".split()).lengths(2, 7, 3, 0)
    ),
    "id twice": lambda: (
        Body().lengths(1).node(BASE, *b"2 0 1 f 0 2 0 1 v 4 2 0 1 v 4".split()).lengths(2, 7, 3, 0)
    ),
    "id below the base": lambda: (
        Body().lengths(1).node(BASE, *b"1 0 1 f 0 2 0 -1 v 4".split()).lengths(1, 7, 3, 0)
    ),
    "group twice": lambda: (
        _three().lengths(2).text(b"g").lengths(0, 0, 0, 0).text(b"g").lengths(0, 0, 0, 0)
    ),
    "pending twice": lambda: (
        _three().lengths(1).text(b"g").lengths(0, 0, 2).id(1).time(0).lengths(1).id(1).time(0).lengths(1, 0)
    ),
    "pending for a consumer only": lambda: (
        _three().lengths(1).text(b"g").lengths(0, 0, 0, 1).text(b"c").time(0).lengths(1).id(1)
    ),
    "consumer twice": lambda: (
        _three().lengths(1).text(b"g").lengths(0, 0, 0, 2)
        .text(b"c").time(0).lengths(0).text(b"c").time(0).lengths(0)
    ),
    "time before all times": lambda: (
        _three().lengths(1).text(b"g").lengths(0, 0, 0, 1).text(b"c").time(-2).lengths(0)
    ),
    "delivered too often": lambda: (
        _three().lengths(1).text(b"g").lengths(0, 0, 1).id(1).time(0).lengths(1 << 63, 1)
        .text(b"c").time(0).lengths(1).id(1)
    ),
    "too many groups": lambda: _three().lengths(1 << 63),
    "too many nodes": lambda: Body().lengths(_UNKNOWN),
}  # fmt: skip


@pytest.mark.parametrize("name", BROKEN)
def test_what_makes_no_sense_is_an_error(name: str) -> None:
    body = bytes(BROKEN[name]().out)
    with pytest.raises(RdbError):
        load_payload(_sealed(15, body))


MISCOUNTED: dict[str, Callable[[], Body]] = {
    "more than there are": lambda: Body().lengths(1).node(BASE, *PARTS).lengths(5, 7, 3, 0),
    "fewer than there are": lambda: Body().lengths(1).node(BASE, *PARTS).lengths(1, 7, 3, 0),
    "none": lambda: Body().lengths(1).node(BASE, *PARTS).lengths(0, 7, 3, 0),
    "more in the node": lambda: Body().lengths(1).node(BASE, b"4", *PARTS[1:]).lengths(4, 7, 3, 0),
    "fewer in the node": lambda: Body().lengths(1).node(BASE, b"2", *PARTS[1:]).lengths(2, 7, 3, 0),
    "removed ones counted": lambda: Body().lengths(1).node(BASE, b"4", b"0", *PARTS[2:]).lengths(4, 7, 3, 0),
    "last id too early": lambda: Body().lengths(1).node(BASE, *PARTS).lengths(3, 7, 2, 0),
    "pending for nobody": lambda: _three().lengths(1).text(b"g").lengths(0, 0, 1).id(1).time(0).lengths(1, 0),
}


@pytest.mark.parametrize("name", MISCOUNTED)
def test_the_entries_count_and_not_the_declared_length(name: str) -> None:
    """redis-server opens such files, and some of its versions wrote them."""
    stream = _load(15, MISCOUNTED[name]())
    assert [tuple(entry) for entry in stream.entries()] == ENTRIES
    assert (len(stream), stream.last_id) == (3, make_id(7, 3))
    assert not any(group.pending for group in stream.groups.values())


@pytest.mark.parametrize("count", [1 << 63, _UNKNOWN])
def test_too_many_entries_to_encode_are_an_error(count: int) -> None:
    with pytest.raises(RdbError):
        load_payload(_sealed(19, bytes(_three().lengths(5, 3, 0, 0, count, 0).out)))


def test_a_damaged_body_is_an_error_or_a_stream_that_is_sound() -> None:
    rng = Random(11)
    loaded = errors = 0
    bodies = [dump_payload(_sample(seed, 20), compress=False)[1:-10] for seed in range(25)]
    for number in range(4000):
        body = bytearray(bodies[number % 25])
        for _ in range(rng.choice([1, 1, 2, 5])):
            kind, at = rng.randrange(4), rng.randrange(len(body))
            if kind == 0:
                body[at] ^= 1 << rng.randrange(8)
            elif kind == 1:
                body[at] = rng.choice([0, 1, 127, 128, 129, 192, 255])
            elif kind == 2:
                del body[at : at + rng.randrange(1, 9)]
            else:
                body[at:at] = rng.randbytes(rng.randrange(1, 9))
            if not body:
                break
        try:
            value = read_value(rng.choice([15, 19, 21]), Reader(bytes(body)))
        except RdbError:
            errors += 1
        else:
            assert isinstance(value, Stream)
            value.check()
            loaded += 1
    assert errors > 1000
    assert loaded > 100


# --- a live server
# ------------------------------------------------------------------------------


@pytest.mark.costly
def test_redis_server_restores_ours_and_we_load_its_own(start_redis: Callable[..., Any]) -> None:
    server = start_redis("--sanitize-dump-payload", "yes")
    with redis.Redis(port=server.port) as client:
        for seed in range(80):
            stream = _sample(seed)
            client.restore("s", 0, dump_payload(stream), replace=True)
            entries = client.execute_command("XRANGE", "s", "-", "+")
            assert [id for id, _ in entries] == [format_id(entry.id) for entry in stream.entries()]
            back = client.dump("s")
            loaded = load_payload(back)
            assert isinstance(loaded, Stream)
            loaded.check()
            assert _plain(loaded) == _plain(stream)
            client.xadd("s", {"f": "v"}, id=format_id(stream.last_id + 1).decode())
            client.xtrim("s", maxlen=1, approximate=False)
            assert len(load_payload(client.dump("s"))) == 1


def test_what_redis_server_removed_is_not_there(start_redis: Callable[..., Any]) -> None:
    server = start_redis()
    with redis.Redis(port=server.port) as client:
        for number in range(1, 251):
            client.xadd("s", {"f": number} if number % 9 else {"g": "x", "h": number}, id=f"{number}-1")
        client.xdel("s", *[f"{number}-1" for number in range(2, 250, 3)])
        client.xtrim("s", minid="30", approximate=False)
        stream = load_payload(client.dump("s"))
        assert isinstance(stream, Stream)
        stream.check()
        assert [format_id(entry.id) for entry in stream.entries()] == [id for id, _ in client.xrange("s")]
        assert len(stream) == client.xlen("s")


@pytest.mark.costly
def test_the_newest_server_restores_what_only_it_keeps(start_peer: Callable[..., Any]) -> None:
    server = start_peer("redis-8/redis-server", "--sanitize-dump-payload", "yes")
    with redis.Redis(port=server.port) as client:
        for seed in range(80):
            stream = _sample(seed, newest=True)
            client.restore("s", 0, dump_payload(stream), replace=True)
            loaded = load_payload(client.dump("s"))
            assert isinstance(loaded, Stream)
            loaded.check()
            assert _plain(loaded)[:3] == _plain(stream)[:3]
