"""Vector sets against a dict of vectors, over long histories, and how well the graph finds what is near."""

import math
import random
import struct
from typing import Any

import pytest

from gossip.slots import key_slot
from node.app.node import Node

Vector = list[float]


def blob(vector: Vector) -> bytes:
    return struct.pack(f"{len(vector)}f", *vector)


def cosine(one: Vector, other: Vector) -> float:
    product = sum(a * b for a, b in zip(one, other, strict=True))
    return product / math.hypot(*one) / math.hypot(*other)


def nearest(vectors: dict[bytes, Vector], wanted: Vector, count: int) -> list[bytes]:
    return sorted(vectors, key=lambda name: -cosine(vectors[name], wanted))[:count]


def clustered(rng: random.Random, count: int, dimensions: int) -> list[Vector]:
    """Vectors that lie near each other in groups, as those of texts do."""
    centres = [[rng.gauss(0, 1) for _ in range(dimensions)] for _ in range(10)]
    return [[each + rng.gauss(0, 0.5) for each in rng.choice(centres)] for _ in range(count)]


def value_of(node: Node, key: bytes) -> Any:
    return node.databases[0].read(key, key_slot(key), node.clock.now_ms)


def check(node: Node, key: bytes = b"v") -> None:
    value_of(node, key).check()


@pytest.mark.parametrize("options", [["NOQUANT"], ["Q8"], ["BIN"], ["M", 4, "EF", 3], ["NOQUANT", "M", 5]])
@pytest.mark.parametrize("seed", [1, 2])
def test_a_long_history(client: Any, node: Node, options: list[Any], seed: int) -> None:
    rng = random.Random(seed)
    names = [b"member:%d" % number for number in range(rng.choice([3, 40, 400]))]
    vectors: dict[bytes, Vector] = {}
    attributes: dict[bytes, bytes] = {}
    pool = [*clustered(rng, 60, 10), [0.0] * 10, [1.0] * 10, [2.0] * 10]
    for step in range(1500):
        name = rng.choice(names)
        share = 0.7 if step % 1000 < 600 else 0.25
        if rng.random() < share:
            vector = rng.choice(pool)
            assert client.call("VADD", "v", "FP32", blob(vector), name, *options) == (name not in vectors)
            vectors[name] = vector
        elif rng.random() < 0.2:
            text = rng.choice([b"", b"{}", b'{"a": 1}' * 40])
            assert client.call("VSETATTR", "v", name, text) == (name in vectors)
            if name in vectors:
                attributes[name] = text
        else:
            assert client.call("VREM", "v", name) == (name in vectors)
            vectors.pop(name, None)
            attributes.pop(name, None)
        assert client.call("VCARD", "v") == len(vectors)
        assert client.call("VISMEMBER", "v", name) == (name in vectors)
        assert client.call("VGETATTR", "v", name) == (attributes.get(name) or None)
        if vectors and step % 100 == 0:
            check(node)
            assert client.call("VRANGE", "v", "-", "+") == sorted(vectors)
            assert (
                set(client.call("VSIM", "v", "ELE", name, "COUNT", 1000)) == set(vectors)
                if name in vectors
                else True
            )
    for name in list(vectors):
        assert client.call("VREM", "v", name) == 1
    assert client.call("EXISTS", "v") == 0


def test_a_vector_comes_back(client: Any) -> None:
    vector = [0.5, -3.25, 0.0, 8.0]
    for form, error in [("NOQUANT", 1e-6), ("Q8", 8 / 250)]:
        client.call("VADD", form, "VALUES", 4, *vector, "a", form)
        found = [float(each) for each in client.call("VEMB", form, "a")]
        assert found == pytest.approx(vector, abs=error)
    client.call("VADD", "bits", "VALUES", 4, *vector, "a", "BIN")
    assert client.call("VEMB", "bits", "a") == [b"1", b"-1", b"-1", b"1"]


@pytest.mark.costly
@pytest.mark.parametrize(("options", "wanted"), [(["NOQUANT"], 0.85), (["Q8"], 0.85)])
def test_the_nearest_are_found(client: Any, node: Node, options: list[str], wanted: float) -> None:
    """Also after two thirds of the members have gone, in a graph too large to be looked at whole."""
    rng = random.Random(3)
    vectors = {b"%d" % number: vector for number, vector in enumerate(clustered(rng, 6000, 12))}
    for name, vector in vectors.items():
        client.call("VADD", "v", "FP32", blob(vector), name, "EF", 60, *options)
    for gone in (0, 4000):
        for name in rng.sample(sorted(vectors), gone):
            client.call("VREM", "v", name)
            del vectors[name]
        check(node)
        found = 0
        for query in clustered(rng, 40, 12):
            exact = nearest(vectors, query, 10)
            assert len(set(exact) & set(client.call("VSIM", "v", "FP32", blob(query), "TRUTH"))) >= 8
            found += len(set(exact) & set(client.call("VSIM", "v", "FP32", blob(query), "EF", 40)))
        assert found / 400 > wanted


def test_the_same_commands_make_the_same_graph(client: Any, new_client: Any) -> None:
    rng = random.Random(4)
    pool = clustered(rng, 300, 8)
    for _ in range(900):
        name = rng.randrange(300)
        args = [b"FP32", blob(rng.choice(pool)), name] if rng.random() < 0.7 else [name]
        for key in ("one", "other"):
            client.call("VADD" if len(args) > 1 else "VREM", key, *args)
    for name in client.call("VRANGE", "one", "-", "+"):
        assert client.call("VLINKS", "one", name) == client.call("VLINKS", "other", name)


def test_a_copy_is_a_set_of_its_own(client: Any, node: Node) -> None:
    rng = random.Random(5)
    for number, vector in enumerate(clustered(rng, 500, 8)):
        client.call("VADD", "v", "FP32", blob(vector), number, "SETATTR", '{"a":1}' if number % 2 else "")
    assert client.call("COPY", "v", "w") == 1
    assert [*value_of(node, b"v").entries()] == [*value_of(node, b"w").entries()]
    for number in range(500):
        assert client.call("VLINKS", "v", number) == client.call("VLINKS", "w", number)
    for number in range(400):
        client.call("VREM", "w", number)
    check(node)
    check(node, b"w")
    assert (client.call("VCARD", "v"), client.call("VCARD", "w")) == (500, 100)


@pytest.mark.parametrize("count", [1, 4, 700])
@pytest.mark.parametrize("changed", ["v", "w"])
def test_a_change_to_a_set_or_its_copy_leaves_the_other_alone(
    client: Any, node: Node, count: int, changed: str
) -> None:
    """They share vectors at first; 700 of these take several chunks."""
    rng = random.Random(count)

    def add(key: str, number: int) -> None:
        vector = blob([rng.gauss(0, 1) for _ in range(300)])
        client.call("VADD", key, "FP32", vector, number, "NOQUANT", "EF", 8, "SETATTR", rng.random())

    for number in range(count):
        add("v", number)
    client.call("COPY", "v", "w")
    other = "w" if changed == "v" else "v"
    before = client.call("DUMP", other)
    for number in range(0, count + 20, 3):
        add(changed, number)
        client.call("VREM", changed, number + 1)
        client.call("VSETATTR", changed, number + 2, "{}")
    check(node, changed.encode())
    assert client.call("DUMP", other) == before
    client.call("DEL", changed)
    add("later", 0)
    assert client.call("DUMP", other) == before


@pytest.mark.parametrize(("given", "left"), [(100, 60), (64, 64), (5, 1)])
def test_vectors_are_reduced_by_the_signs_of_a_hadamard_matrix(client: Any, given: int, left: int) -> None:
    rng = random.Random(given)
    for number, vector in enumerate(clustered(rng, 30, given)):
        client.call("VADD", "v", "REDUCE", left, "FP32", blob(vector), number, "NOQUANT")
        signed = [
            sum(each * (-1) ** (row & at).bit_count() for at, each in enumerate(vector))
            for row in range(left)
        ]
        expected = [each / math.sqrt(given) for each in signed]
        assert [float(each) for each in client.call("VEMB", "v", number)] == pytest.approx(expected, abs=1e-5)
        assert client.call("VSIM", "v", "FP32", blob(vector), "COUNT", 1) == [b"%d" % number] or left == 1
    assert client.call("VDIM", "v") == left


def test_random_members(client: Any) -> None:
    for number in range(100):
        client.call("VADD", "v", "VALUES", 2, number, 1, number)
    names = {b"%d" % number for number in range(100)}
    assert {client.call("VRANDMEMBER", "v") for _ in range(2000)} == names
    for count in (1, 3, 50, 99, 100, 1000):
        found = client.call("VRANDMEMBER", "v", count)
        assert len(found) == len(set(found)) == min(count, 100)
    assert set(client.call("VRANDMEMBER", "v", -2000)) == names
    assert "out of range" in client.error("VRANDMEMBER", "v", -(10**18))
