"""FT.EXPLAIN, FT.SPELLCHECK, FT.TAGVALS, highlighting and shapes, through a client."""

import json
from typing import Any

import pytest
import redis
from redis.commands.search.query import Query


@pytest.fixture(scope="module")
def client(shared_node: Any) -> Any:
    client = shared_node.connect()
    schema = "t TEXT g TAG n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
    assert client.call("FT.CREATE", "i", "SCHEMA", *schema.split()) == b"OK"
    client.call("HSET", "a", "t", "The kettle boils", "g", "B, a")
    client.call("HSET", "b", "t", "kettle and cattle", "g", "b")
    client.call("FT.DICTADD", "words", "Kittle", "zzz")
    return client


def test_explain(client: Any) -> None:
    query = '((~"red pot" boils)=>{$weight: 2} | %tea% @t:ke* @g:{a*} @n>1)=>[KNN 2 @v $q]'
    arguments = ("i", query, "LIMIT", 0, 10, "PARAMS", 2, "q", "1234", "DIALECT", 2)
    expected = b"""\
VECTOR {
  UNION {
    INTERSECT {
      OPTIONAL{
        INTERSECT {
          red
          pot
        } => { $slop: 0; $inorder: true; }
      }
      UNION {
        boils
        +boil(expanded)
      }
    } => { $weight: 2; }
    INTERSECT {
      FUZZY{%tea%}
      @t:PREFIX{ke*}
      TAG:@g {
        PREFIX{a*}
      }
      NUMERIC {1.000000 < @n <= inf}
    }
  }
} => {K=2 nearest in @v AS `__v_score`}
"""
    assert client.call("FT.EXPLAIN", *arguments) == expected
    assert client.call("FT.EXPLAINCLI", *arguments) == expected.split(b"\n")


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["kettle the"], {}),
        (["kattle -zzz"], {b"kattle": [[b"1", b"kettle"], [b"0.5", b"cattle"]], b"zzz": []}),
        (["bols|bls", "DISTANCE", 2], {b"bols": [[b"0.5", b"boils"]], b"bls": [[b"0.5", b"boils"]]}),
        (["kottle zzz", "TERMS", "INCLUDE", "words"], {b"kottle": [[b"1", b"kettle"], [b"0", b"kittle"]]}),
        (["kittle", "TERMS", "EXCLUDE", "words"], {}),
    ],
)
def test_spellcheck(client: Any, arguments: list[Any], expected: dict[bytes, Any]) -> None:
    assert {word: found for _, word, found in client.call("FT.SPELLCHECK", "i", *arguments)} == expected


def test_spellcheck_suggests_words_of_the_field(client: Any) -> None:
    client.call("FT.CREATE", "two", "PREFIX", 1, "two:", "SCHEMA", "x", "TEXT", "y", "TEXT")
    client.call("HSET", "two:1", "x", "name1", "y", "body")
    client.call("HSET", "two:2", "x", "name2", "y", "name3")
    expected = {
        "@y:name": [b"name3"], "@x:(name body)": [b"name1", b"name2"], "@x:bod": [],
        "@x|y:name": [b"name1", b"name2", b"name3"], "@y:name @x:name": [b"name1", b"name2", b"name3"],
    }  # fmt: skip
    for query, words in expected.items():
        [(_, _, found)] = client.call("FT.SPELLCHECK", "two", query, "DIALECT", 2)
        assert found == [[b"0.5", word] for word in words], query
    client.call("FT.DROPINDEX", "two", "DD")


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("FT.SPELLCHECK i x DISTANCE 5", "Bad arguments for DISTANCE"),
        ("FT.SPELLCHECK i x TERMS INCLUDE none", "Dict does not exist"),
        ("FT.SPELLCHECK i x VERBATIM", "Unknown argument"),
        ("FT.TAGVALS i none", "No such field"),
        ("FT.EXPLAIN none x", "No such index"),
        ("FT.EXPLAIN i (x", "Syntax error"),
    ],
)
def test_errors(client: Any, command: str, error: str) -> None:
    assert str(client.call(*command.split())).startswith(error)


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py(shared_node: Any, client: Any, protocol: int) -> None:
    with redis.Redis(port=shared_node.port, protocol=protocol, decode_responses=True) as own:
        index = own.ft("i")
        assert set(index.tagvals("g")) == {"a", "b"}
        assert "cattle" in str(index.spellcheck("catle"))
        assert "kettle <b>boils</b>... " in str(index.search(Query("boil").highlight().summarize()))


def test_a_document_with_several_shapes_matches_by_any(client: Any) -> None:
    schema = "$.s AS s GEOSHAPE FLAT $.l[*] AS l GEOSHAPE FLAT"
    client.call("FT.CREATE", "shapes", "ON", "JSON", "SCHEMA", *schema.split())
    points = ["POINT(9 9)", "POINT(1 1)"]
    client.call("JSON.SET", "several", "$", json.dumps({"s": points, "l": points}))
    client.call("JSON.SET", "none", "$", json.dumps({"s": None, "l": []}))
    for field in "sl":
        query = (f"@{field}:[WITHIN $s]", "NOCONTENT", "PARAMS", 2, "s", "POLYGON((0 0,4 0,0 4,0 0))")
        assert client.call("FT.SEARCH", "shapes", *query, "DIALECT", 3) == [1, b"several"]
