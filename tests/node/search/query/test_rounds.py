"""The arguments of rounds, and what FT.PROFILE and EXPLAINSCORE show of one."""

import pytest

from node.base.errors import CommandError
from node.fanout.query import KeyScope
from node.search.query.rounds import RoundRequest


@pytest.mark.parametrize(
    "argument",
    [
        1, [], [9, None, None, None], [3, None, [1], None], [3, None, None, 1], [3, [], None, None],
        [3, [-1, 1.0, {}, None], None, None], [3, [1, 1.0, {b"a": b"b"}, None], None, None],
    ],
)  # fmt: skip
def test_a_malformed_argument_is_refused(argument):
    with pytest.raises(CommandError):
        RoundRequest.of(KeyScope(argument=argument))


@pytest.fixture
def wine(client):
    schema = "t TEXT v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2"
    client.call("FT.CREATE", "i", "SCHEMA", *schema.split())
    client.call("HSET", "a", "t", "red red wine", "v", "a")
    client.call("HSET", "b", "t", "wine", "v", "b")


@pytest.mark.usefixtures("wine")
def test_the_terms_of_an_explanation_add_up_to_the_score(client):
    request = ("FT.SEARCH", "i", "red wine", "NOCONTENT", "EXPLAINSCORE")
    assert "WITHSCORES" in client.error(*request)
    _, _, [score, [final, [[_, terms]]]] = client.call(*request, "WITHSCORES")
    assert score == client.call(*request[:-1], "WITHSCORES")[2]
    assert final.endswith(b"(2 documents, average length 2)")
    assert terms[0].endswith(b"frequency 2, in 1 documents)")
    assert sum(float(term.split()[1][1:]) for term in terms) == pytest.approx(float(score), 1e-5)


@pytest.mark.usefixtures("wine")
def test_a_profile_of_each_kind_of_query(client):
    for query in (
        ["SEARCH", "QUERY", "wi*=>[KNN 1 @v $q]", "WITHSCORES", "EXPLAINSCORE"],
        ["AGGREGATE", "LIMITED", "QUERY", "*=>[KNN 1 @v $q]"],
        ["HYBRID", "QUERY", "SEARCH", "red", "VSIM", "@v", "$q"],
    ):
        assert "VECTOR" in str(client.call("FT.PROFILE", "i", *query, "PARAMS", 2, "q", "a", "DIALECT", 2)[1])
    assert "WITHCURSOR" in client.error("FT.PROFILE", "i", "AGGREGATE", "QUERY", "*", "WITHCURSOR")
    assert "QUERY" in client.error("FT.PROFILE", "i", "SEARCH", "LIMITED", "QUERY")
