"""Rates."""

import pytest

from node.observe import stats
from node.observe.stats import Rate


def test_a_rate_is_the_mean_however_often_it_is_sampled(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = 1000.0
    monkeypatch.setattr(stats.time, "monotonic", lambda: now_s)
    rate = Rate()
    for total, passed_s in ((10, 0.1), (30, 0.2), (40, 0.1), (40, 0.01), (40, 0.39), (40, 0.8)):
        now_s += passed_s
        rate.sample(total)
    assert rate.per_second == pytest.approx(40 / 1.6)
    now_s += 60
    rate.sample(40)
    assert rate.per_second == 0


def test_a_reset_counter_has_no_negative_rate(monkeypatch: pytest.MonkeyPatch) -> None:
    now_s = 1000.0
    monkeypatch.setattr(stats.time, "monotonic", lambda: now_s)
    rate = Rate()
    for total in (100, 5):
        now_s += 0.1
        rate.sample(total)
    assert rate.per_second == pytest.approx(105 / 0.2)
