"""FT.HYBRID. Document `n` is at distance n from the origin, and the odd ones have the word."""

import struct

import pytest

ORIGIN = struct.pack("<2f", 0, 0)


@pytest.fixture(autouse=True)
def documents(client):
    schema = "t TEXT n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2"
    client.call("FT.CREATE", "i", "SCORE_FIELD", "s", "SCHEMA", *schema.split())
    for n in range(14):
        fields = ("t", "word" if n % 2 else "other", "n", n, "s", n / 16, "v", struct.pack("<2f", n, 0))
        client.call("HSET", f"k{n}", *fields)


def request(rest: str) -> list:
    text = f"FT.HYBRID i SEARCH word SCORER DOCSCORE YIELD_SCORE_AS text VSIM @v $q {rest} PARAMS 2 q"
    return [*text.split(), ORIGIN]


def rows_of(client, rest: str) -> list[dict]:
    reply = client.call(*request(rest))
    assert reply[::2] == [b"total_results", b"results", b"warnings", b"execution_time"]
    return [
        {name.decode(): value for name, value in zip(row[::2], row[1::2], strict=True)} for row in reply[3]
    ]


def assert_ranking(rows: list[dict], name: str, scores: dict[int, float]) -> None:
    best = sorted(scores, key=lambda n: (-scores[n], f"k{n}"))[:10]
    assert [row["__key"] for row in rows] == [b"k%d" % n for n in best]
    assert [float(row[name]) for row in rows] == pytest.approx([scores[n] for n in best])


def test_rrf_adds_the_reciprocal_ranks(client):
    def fused(constant: int, *lists) -> dict[int, float]:
        ranks = [(n, rank) for each in lists for rank, n in enumerate(each, 1)]
        return {n: sum(1 / (constant + rank) for other, rank in ranks if other == n) for n, _ in ranks}

    assert_ranking(rows_of(client, ""), "__score", fused(60, range(13, 0, -2), range(10)))
    rows = rows_of(client, "KNN 2 K 9 FILTER @n:[8,99] COMBINE RRF 6 CONSTANT 1 WINDOW 3 YIELD_SCORE_AS both")
    assert_ranking(rows, "both", fused(1, [13, 11, 9], [8, 9, 10]))


def test_linear_weighs_the_scores(client):
    rows = rows_of(client, "RANGE 2 RADIUS 10 YIELD_SCORE_AS near COMBINE LINEAR 4 ALPHA 2 BETA 3")
    scores = {n: 2 * (n % 2) * n / 16 + 3 * (n < 4) / (1 + n * n) for n in range(14) if n % 2 or n < 4}
    assert_ranking(rows, "__score", scores)
    assert rows[0] == {"__key": b"k0", "__score": b"3", "near": b"1"}
    assert rows[2] == {"__key": b"k13", "__score": b"1.625", "text": b"0.8125"}


def test_the_pipeline_runs_on_the_combined_rows(client):
    rows = rows_of(client, "KNN 2 K 3 LIMIT 1 2 SORTBY 2 @m ASC LOAD 3 @n AS m")
    assert rows == [{"m": b"1", "text": b"0.0625"}, {"m": b"2"}]
    rows = rows_of(client, "KNN 2 K 3 FILTER 3 * POLICY ADHOC GROUPBY 1 @t REDUCE COUNT 0 AS c FILTER @c>2")
    assert rows == [{"t": b"word", "c": b"7"}]


@pytest.mark.parametrize(
    ("steps", "total"),
    [
        ("", 9),
        ("FILTER @n>2 LIMIT 0 1", 6),
        ("FILTER @n>99", 0),
        ("SORTBY 1 @n LIMIT 0 4 FILTER @n>1", 7),
        ("FILTER @n>2 GROUPBY 1 @t", 1),
        ("GROUPBY 1 @t REDUCE COUNT 0 AS c FILTER @c>2", 1),
    ],
)
def test_the_total_leaves_out_filtered_rows(client, steps, total):
    assert client.call(*request(f"KNN 2 K 3 COMBINE RRF 0 {steps}"))[1] == total


def test_the_number_of_queries_may_precede_them(client):
    rest = request("FORMAT STRING")[2:]
    assert client.call("FT.HYBRID", "i", 2, *rest)[:4] == client.call(*request(""))[:4]
    assert client.call("FT.PROFILE", "i", "HYBRID", "QUERY", 2, *rest)
    for count in (0, 1, 3):
        assert "only two" in client.error("FT.HYBRID", "i", count, *rest)


def test_bad_requests_are_refused(client):
    refused = {
        "KNN 2 K 0": "bounds", "KNN 2 WHAT 1": "Unknown argument", "KNN 1 K": "Bad arguments",
        "RANGE 0": "Missing required argument RADIUS", "COMBINE WHAT": "Expected RRF",
        "COMBINE RRF 2 ALPHA 1": "Unknown argument", "COMBINE RRF 2 CONSTANT -1": "bounds",
        "WITHCURSOR": "not supported", "FILTER 0 0": "Unknown",
    }  # fmt: skip
    for rest, message in refused.items():
        assert message in client.error(*request(rest))
    assert "VECTOR field" in client.error("FT.HYBRID", "i", "SEARCH", "*", "VSIM", "@n", ORIGIN)
    assert "No such parameter" in client.error("FT.HYBRID", "i", "SEARCH", "*", "VSIM", "@v", "$q")
    assert "KNN is not" in client.error(
        "FT.HYBRID", "i", "SEARCH", "*=>[KNN 1 @v $q]", "VSIM", "@v", "$q", "PARAMS", 2, "q", ORIGIN
    )
