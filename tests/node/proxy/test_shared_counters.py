"""The cluster's counters."""

from node.proxy.shared_counters import ENDED_MAX, SharedCounters


def test_late_and_repeated_counts_change_nothing():
    ledger = SharedCounters()
    assert ledger.merge({"a": {"calls": 5}, "b": {"calls": 2}})
    assert ledger.merge({"a": {"calls": 4}, "b": {"calls": 2}}) == {}
    assert ledger.merge({"b": {"calls": 3}}) == {"b": {"calls": 3}}
    assert ledger.totals == {"calls": 8}


def test_many_restarts_keep_the_total_in_bounded_space():
    ledger = SharedCounters()
    for run in range(1000):
        live = {"idle": {"calls": 1}, str(run): {"calls": 2}}
        ledger.merge(live)
        if (sources := ledger.compacted(live)) is not None:
            ledger = SharedCounters()
            ledger.merge(sources)
    assert ledger.totals == {"calls": 2001}
    assert len(ledger.sources) < ENDED_MAX + 10
