"""Expiry times: what is due, and when to look next."""

import time
from itertools import islice
from statistics import median

from hypothesis import given
from hypothesis import strategies as st

from node.engine.keyspace.field_expiry import FieldExpiries

BUCKET_MS = 64


def due(expiries: FieldExpiries, now_ms: int) -> list[bytes]:
    """Takes out everything that is due."""
    found = []
    for key in expiries.due(now_ms):
        assert not expiries.discard(key)
        found.append(key)
    return found


def test_nothing_is_due_before_its_time_and_everything_within_a_bucket_after():
    expiries = FieldExpiries()
    expiries.set(b"a", 1000)
    assert due(expiries, 999) == []
    assert due(expiries, 1000 + BUCKET_MS) == [b"a"]
    assert len(expiries) == 0


def test_an_expiry_that_is_moved_counts_once():
    expiries = FieldExpiries()
    expiries.set(b"a", 1000)
    expiries.set(b"a", 5000)
    assert due(expiries, 2000) == []
    assert due(expiries, 6000) == [b"a"]
    expiries.check()


def test_many_keys_of_one_expiry_are_taken_out_in_linear_time():
    """A batch costs about the same at the end as at the beginning."""
    expiries = FieldExpiries()
    keys = {b"%d" % number for number in range(100_000)}
    for key in keys:
        expiries.set(key, 1000)
    seconds = []
    for _ in range(100):
        began_s = time.perf_counter()
        assert len(list(islice(expiries.due(2000), 1000))) == 1000
        seconds.append(time.perf_counter() - began_s)
    assert len(expiries) == 0
    assert median(seconds[-20:]) < 10 * median(seconds[:20])


def test_next_ms_is_when_a_key_may_be_due():
    expiries = FieldExpiries()
    assert expiries.next_ms() is None
    expiries.set(b"a", 1000)
    next_ms = expiries.next_ms()
    assert next_ms is not None
    assert 1000 < next_ms <= 1000 + BUCKET_MS
    assert due(expiries, next_ms) == [b"a"]
    assert expiries.next_ms() is None


def test_next_ms_forgets_expiries_that_were_taken_back():
    expiries = FieldExpiries()
    expiries.set(b"a", 1000)
    expiries.set(b"b", 9000)
    expiries.discard(b"a")
    next_ms = expiries.next_ms()
    assert next_ms is not None
    assert next_ms > 9000


def test_expiries_that_keep_moving_do_not_pile_up():
    expiries = FieldExpiries()
    for ms in range(0, 1_000_000, 100):
        expiries.set(b"a", ms)
    size = expiries.index_bytes() // 16
    assert size < 200
    expiries.check()


def test_clear_forgets_everything():
    expiries = FieldExpiries()
    expiries.set(b"a", 1000)
    expiries.clear()
    assert due(expiries, 5000) == []
    expiries.check()


@given(
    st.lists(
        st.tuples(st.sampled_from([b"a", b"b", b"c", b"d"]), st.none() | st.integers(-500, 3000)), max_size=40
    ),
    st.integers(0, 3000),
)
def test_index_and_expiries_agree(steps, now_ms):
    expiries = FieldExpiries()
    expected: dict[bytes, int] = {}
    for key, expire_at_ms in steps:
        if expire_at_ms is None:
            assert expiries.discard(key) == (expected.pop(key, None) is not None)
        else:
            expiries.set(key, expire_at_ms)
            expected[key] = expire_at_ms
        expiries.check()
    assert dict(expiries.at.items()) == expected
    found = due(expiries, now_ms)
    assert {key for key, ms in expected.items() if ms <= now_ms - BUCKET_MS} <= set(found)
    assert set(found) <= {key for key, ms in expected.items() if ms <= now_ms}


def test_absorbed_expiries_are_as_if_they_had_been_set() -> None:
    """Before their index has moved, while it moves and after it."""
    ours, theirs, plain = FieldExpiries(), FieldExpiries(), FieldExpiries()
    for number in range(5000):
        ours.set(b"a%d" % number, number * 3)
        theirs.set(b"b%d" % number, number * 3 + 1)
    ours.absorb(theirs)
    for number in range(5000):
        plain.set(b"a%d" % number, number * 3)
        plain.set(b"b%d" % number, number * 3 + 1)
    for expiries in (ours, plain):
        assert 0 < expiries.next_ms() <= BUCKET_MS
        assert expiries.discard(b"b4999")
        assert not expiries.discard(b"b4999")
        expiries.set(b"b4998", 1)
        expiries.set(b"c", 2)
    ours.check()
    for now_ms in (1000, 3000, 3001, 9000, 1 << 40):
        assert sorted(due(ours, now_ms)) == sorted(due(plain, now_ms))
        ours.check()
        assert ours.next_ms() == plain.next_ms()
    assert len(ours) == 0
