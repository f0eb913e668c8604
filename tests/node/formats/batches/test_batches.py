"""Batches of keys against plain Python, and on damaged input."""

import random
from array import array
from contextlib import suppress
from pathlib import Path

import msgpack
import pytest

from ctl.core.execute.keys.batches import KeyCommands, each_key, replies_of
from ctl.core.execute.keys.rdb import Cutter, entries_in
from ctl.verify.execute.content import content_of
from gossip.slots import SLOT_COUNT, slot_in
from node.formats.batches.equality import changed, fingerprints, unequal
from node.formats.batches.keys import KeyBatch
from node.formats.batches.names import NameTable
from node.formats.batches.replies import Replies, merged, split_by_size
from node.formats.batches.requests import writes
from node.formats.rdb.errors import RdbError
from node.formats.rdb.value import dump_payload, load_payload

FILES = sorted((Path(__file__).parents[3] / "fixtures" / "rdb").glob("*.rdb"))
NAMES = [b"", b"{a}1", b"\r\n", b"x" * 300, *(b"key:%d" % number for number in range(50))]
NO_SHIFTS = bytearray()


def payloads_in(path: Path) -> list[bytes]:
    batches = [item for item in Cutter().read(path) if isinstance(item, KeyBatch)]
    return [each.payload or dump_payload(each.string) for keys in batches for each in entries_in(keys)]


def dumps_of(payloads: list[bytes]) -> Replies:
    return replies_of(each for payload in payloads for each in (payload, -1))


def damaged(data: bytes, rng: random.Random) -> bytes:
    at = rng.randrange(len(data))
    return data[:at] + rng.choice([b"\x80", b"\x81", b"\xc3", b"\xff", rng.randbytes(1)]) + data[at + 1 :]


def test_writes_carry_all_attributes() -> None:
    keys, last = KeyBatch(0), (1 << 63) - 1
    keys.append(b"a", b"1", last, None, None, True)
    keys.append(b"b", b"payload", -last, last, 255, False)
    keys.append(b"c", b"long", None, None, None, True)
    first, second, third = KeyCommands(lambda each: writes(each, False, range(4, 5))).decoded(keys)
    assert first == (b"SET", b"a", b"1", b"NX", b"PXAT", b"%d" % last)
    assert second == tuple((b"RESTORE b -%d payload ABSTTL IDLETIME %d FREQ 255" % (last, last)).split())
    assert (third[:3], load_payload(third[3])) == ((b"RESTORE", b"c", b"0"), b"long")
    replacing = KeyCommands(lambda each: writes(each, True)).decoded(keys)
    assert (replacing[1][4], replacing[2]) == (b"REPLACE", (b"SET", b"c", b"long"))


@pytest.mark.parametrize(("db", "has_unsharded"), [(0, True), (3, False), (3, True)])
def test_replies_of_parts_return_to_the_order_of_the_keys(db: int, has_unsharded: bool) -> None:
    keys = KeyBatch(db, NAMES)
    labels = keys.by_slot(array("H", [slot % 5 for slot in range(SLOT_COUNT)]).tobytes(), has_unsharded)
    assert list(array("H", labels)) == [slot_in(db, name, has_unsharded=has_unsharded) % 5 for name in NAMES]
    echo = each_key("ECHO key", "ECHO key again")
    parts = {n: replies_of(each[1] for each in echo.decoded(part)) for n, part in keys.split(labels).items()}
    assert merged(parts, labels, 2).as_names(db).names() == [name for name in NAMES for _ in range(2)]
    assert msgpack.unpackb(keys.packed_names()) == NAMES


@pytest.mark.parametrize("piece_bytes", [1, 100])
def test_replies_are_parsed_from_any_pieces(piece_bytes: int) -> None:
    data = b"+OK\r\n$-1\r\n:-2\r\n-ERR no\r\n*2\r\n$0\r\n\r\n*1\r\n$4\r\na\r\nb\r\n"
    replies = Replies(5, has_arrays=True)
    for at in range(0, len(data), piece_bytes):
        assert replies.missing
        replies.feed(data[at : at + piece_bytes])
    assert not replies.missing
    assert [replies[at] for at in (0, 1, 2, 4, 5)] == [b"OK", None, -2, b"", b"a\r\nb"]
    assert (replies.errors()[3].text, list(replies.failures())) == ("ERR no", [1, 2, 3, 4, 5])


@pytest.mark.parametrize("data", [b"HTTP", b"+\n", b":x\r\n", b"$\r\n", b"*1\r\n", b"+OK\r\n+OK\r\n"])
def test_anything_but_the_expected_replies_is_refused(data: bytes) -> None:
    with pytest.raises(ValueError, match=r"invalid|unexpected"):
        Replies(1).feed(data)


def test_keys_are_split_by_their_greatest_size() -> None:
    usages = [replies_of([4, 1, 50, None, 1]), replies_of([1, 6, 1, 1, 1])]
    batches = split_by_size(KeyBatch(0, NAMES[:5]), usages, 10, 9)
    assert [each.names() for each in batches] == [NAMES[:2], NAMES[2:3], NAMES[3:5]]


def test_a_table_of_names_behaves_like_a_set() -> None:
    rng, table, model = random.Random(1), NameTable(), set[bytes]()
    for _ in range(20):
        added, removed = ([b"%d" % n for n in rng.sample(range(9000), count)] for count in (900, 300))
        assert list(table.add(KeyBatch(0, added))) == [name not in model for name in added]
        model.update(added)
        assert set(table.intersection(removed)) == model.intersection(removed)
        table.difference_update(removed)
        model.difference_update(removed)
    assert (sorted(table), len(table.difference(table))) == (sorted(model), 0)
    with pytest.raises(RuntimeError):
        table.difference_update(table)


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_values_are_equal_in_any_encoding_and_only_if_their_contents_are(path: Path) -> None:
    theirs = [each for each in payloads_in(path) if len(each) < 4000]
    ours = [dump_payload(load_payload(each), compress=False) for each in theirs]
    left = unequal(dumps_of(theirs), dumps_of(ours), NO_SHIFTS, 0)
    assert not {theirs[at][0] for at in left} & {0, 1, 2, 4, 5, 11, 16, 17, 18, 20}
    rng = random.Random(1)
    for _ in range(10):
        others = [damaged(each[:-10], rng) + each[-10:-8] + bytes(8) for each in theirs]
        for at in set(range(len(ours))) - set(unequal(dumps_of(ours), dumps_of(others), NO_SHIFTS, 0)):
            found = content_of(others[at], 0)
            assert found == content_of(ours[at], 0) or (found and found.type_name == "unknown")


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (b"\1\2\1a\1b", b"\1\2\1b\1a"),  # the order of a list
        (b"\4\2\1a\1x\1b\1y", b"\4\2\1a\1y\1b\1x"),  # which field has which value
        (b"\4\1\1a\1b", b"\4\1\1b\1a"),
        (b"\1\1\1a", b"\2\1\1a"),  # the type
        (b"\5\1\1a" + bytes(8), b"\5\1\1a\1" + bytes(7)),  # a score
    ],
)
def test_similar_values_differ(one: bytes, other: bytes) -> None:
    dumps = dumps_of([one + bytes(10)]), dumps_of([other + bytes(10)])
    assert unequal(*dumps, NO_SHIFTS, 0) == changed(*(fingerprints(each, True) for each in dumps)) == [0]


def test_expiry_times_are_shifted_and_compared_within_the_tolerance() -> None:
    pairs = [(100, 1102), (100, 1103), (-1, -1), (-1, 1), (-1, -2)]
    sides = [replies_of(each for pair in pairs for each in (dump_payload(b"v"), pair[n])) for n in (0, 1)]
    assert unequal(*sides, bytearray(array("q", [1000] * 5)), 2) == [1, 3, 4]


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_a_damaged_file_without_a_checksum_is_cut_or_refused(path: Path) -> None:
    rng, data = random.Random(1), path.read_bytes()[:-8] + bytes(8)
    written_bytes = 0
    for _ in range(200):
        with suppress(RdbError):
            for item in Cutter().feed(damaged(data, rng)[: rng.randrange(2 * len(data))]):
                written_bytes += len(writes(item, True)) if isinstance(item, KeyBatch) else 0
    assert written_bytes
