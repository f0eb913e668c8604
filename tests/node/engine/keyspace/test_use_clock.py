"""LRU/LFU data says what happened to a key."""

import random

import pytest

from node.engine.keyspace.use_clock import FREQUENCIES, NOTHING, TIMES, UseClock

NOW_MS = 1_700_000_000_000
DAY_MS = 86_400_000


@pytest.fixture
def clock() -> UseClock:
    return UseClock(random.Random(1))


@pytest.mark.parametrize("seed", range(8))
def test_lru_data_matches_a_model(clock, seed):
    """Over random histories of one key, and changing observations. Each use counts, whatever the chance."""
    rng = random.Random(seed)
    now_ms, lru = NOW_MS + rng.randrange(DAY_MS), 0
    decay_minutes = rng.choice([0, 1, 7])
    clock.set_pace(0, decay_minutes)
    observed, since_ms, used_ms, counter = NOTHING, 0, None, 5
    for _ in range(3000):
        now_ms += rng.choice([0, 30, 1000, 61_000, 3 * 3_600_000])
        if observed == NOTHING or rng.random() < 0.01:
            observed, since_ms, used_ms, counter = rng.choice([TIMES, FREQUENCIES]), now_ms, None, 5
            clock.observe(observed, now_ms)
            if rng.random() < 0.5:
                lru = 0  # a new key; else an old one, whose LRU/LFU data says nothing now
        creates, touches = rng.random() < 0.5, rng.random() < 0.8
        was_ms = since_ms if used_ms is None else used_ms
        faded = (
            max(counter - (now_ms // 60_000 - was_ms // 60_000) // decay_minutes, 0)
            if decay_minutes
            else counter
        )
        if observed == TIMES:
            assert clock.idle_ms(lru, now_ms) == pytest.approx(now_ms - was_ms, abs=100)
        else:
            assert clock.frequency(lru, now_ms) == faded
        lru = clock.used(lru, now_ms, creates, touches)
        assert 0 < lru < 2**32 or (used_ms is None and not creates and not touches)
        if used_ms is None and creates:
            used_ms, counter = now_ms, 5
        elif touches:
            used_ms, counter = now_ms, min(faded + 1, 255)


def test_whole_seconds_pass_as_whole_seconds(clock):
    clock.observe(TIMES, NOW_MS)
    for late_ms in (1, 49, 99):
        lru = clock.made(NOW_MS + late_ms)
        assert clock.idle_ms(lru, NOW_MS + late_ms + 60_000) == 60_000


def test_times_of_months_ago_are_reported(clock):
    clock.observe(TIMES, NOW_MS)
    assert clock.idle_ms(clock.made(NOW_MS, 299 * 86_400), NOW_MS) == 299 * DAY_MS
    assert clock.idle_ms(clock.made(NOW_MS, 2**62), NOW_MS) == 300 * DAY_MS
    clock.set_pace(10, 60)
    clock.observe(FREQUENCIES, NOW_MS)
    assert clock.frequency(clock.made(NOW_MS, -1, 255), NOW_MS + 10 * DAY_MS) == 15


def test_a_clock_that_was_set_back_makes_no_key_old(clock):
    clock.set_pace(10, 1)
    clock.observe(TIMES, NOW_MS)
    assert clock.idle_ms(clock.made(NOW_MS), NOW_MS - DAY_MS) == clock.idle_ms(0, NOW_MS - DAY_MS) == 0
    clock.observe(FREQUENCIES, NOW_MS)
    assert clock.frequency(clock.made(NOW_MS), NOW_MS - DAY_MS) == clock.frequency(0, NOW_MS - DAY_MS) == 5


@pytest.mark.parametrize(("uses", "least", "most"), [(100, 8, 13), (1000, 15, 23), (100_000, 120, 165)])
def test_counters_grow_as_the_documentation_says(clock, uses, least, most):
    """redis.conf has a table for a factor of 10: 10, 18 and 142 after so many hits."""
    clock.set_pace(10, 1)
    clock.observe(FREQUENCIES, NOW_MS)
    counters = []
    for _ in range(3):
        lru = clock.made(NOW_MS)
        for _ in range(uses):
            lru = clock.used(lru, NOW_MS, False, True)
        counters.append(clock.frequency(lru, NOW_MS))
    assert least <= sum(counters) / 3 <= most
