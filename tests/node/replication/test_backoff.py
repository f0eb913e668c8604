"""How long a replica waits before it turns to its primary again."""

import pytest

from node.replication.backoff import REFUSED_S, UNREACHABLE_S, ReconnectBackoff


@pytest.mark.parametrize(
    ("longest_s", "wanted"),
    [(UNREACHABLE_S, [0.1, 0.2, 0.4, 0.8, 1, 1]), (REFUSED_S, [0.1, 0.2, 0.4, 0.8, 1.6, 3.2, 6.4, 8, 8])],
)
def test_pauses_double(longest_s: float, wanted: list[float]) -> None:
    pauses = ReconnectBackoff()
    assert [pauses.after_link(held=False, longest_s=longest_s) for _ in wanted] == pytest.approx(wanted)
    assert pauses.after_link(held=True, longest_s=longest_s) == 0


def test_snapshots_that_do_not_help_are_asked_for_every_five_minutes_at_last() -> None:
    pauses, now_s, seen = ReconnectBackoff(), 1000.0, []
    for _ in range(12):
        seen.append(pauses.after_useless_data(now_s))
        now_s += seen[-1] + 1
    assert seen == [0.1, 1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]
    assert pauses.after_useless_data(now_s + 601) == 0.1
