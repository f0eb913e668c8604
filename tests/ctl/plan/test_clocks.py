"""ctl.plan.clocks: only a certain lead of the node that takes keys counts."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ctl.plan.clocks import skew
from ctl.snapshot import ClockOffset


@pytest.mark.parametrize(
    ("time_s", "answered_s", "by_ms"),
    [(11, 0, 11_000), (10, 0, None), (-3600, 0, None), (60, 60, None), (60, 20, 40_000), (None, 0, None)],
)
def test_a_slow_reply_is_no_lead(
    clusters: Any, time_s: int | None, answered_s: int, by_ms: int | None
) -> None:
    info = {} if time_s is None else {"server_time_usec": str((10_000 + time_s) * 10**6)}
    offsets = ClockOffset.of(info, 10**7, 10**7 + 1000 * answered_s), ClockOffset(0, 0)
    taker, giver = (
        replace(member, view=replace(member.view, clock=offset))
        for member, offset in zip(clusters.build(*clusters.three_shards()).members, offsets, strict=False)
    )
    found = skew([taker], [giver])
    assert (found and found.by_ms) == by_ms
