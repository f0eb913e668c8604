"""A large query by label runs in steps, within the budget of a query."""

import pytest

SERIES = 1200


@pytest.fixture(autouse=True)
def series(client):
    for number in range(SERIES):
        key = f"s{number:04}"
        client.call("TS.CREATE", key, "LABELS", "all", "yes", "half", number % 2, "note", "x" * 500)
        client.call("TS.MADD", *(each for at in range(20) for each in (key, number % 7 + at, 1)))


def test_the_steps_find_each_series_and_sample_once(client):
    names = [b"s%04d" % number for number in range(SERIES)]
    assert client.call("TS.QUERYINDEX", "all=yes") == names
    assert [row[0] for row in client.call("TS.MRANGE", "-", "+", "FILTER", "all=yes", "half=1")] == names[
        1::2
    ]
    sums = [[at, b"%d" % sum(0 <= at - n % 7 < 20 for n in range(0, SERIES, 2))] for at in range(26)]
    grouping = ("FILTER", "all=yes", "GROUPBY", "half", "REDUCE", "sum")
    assert client.call("TS.MRANGE", "-", "+", *grouping)[0][2] == sums
    assert client.call("TS.MREVRANGE", "-", "+", "COUNT", 22, *grouping)[0][2] == sums[::-1][:22]


def test_memory_is_limited(client):
    client.call("CONFIG", "SET", "search-max-query-memory", "2mb")
    assert "memory" in client.error("TS.MRANGE", "-", "+", "WITHLABELS", "FILTER", "all=yes")
    assert len(client.call("TS.MGET", "FILTER", "all=yes")) == SERIES
