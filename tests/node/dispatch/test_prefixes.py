"""A write reaches exactly the indexes with a prefix of its key."""

import random
from itertools import product
from typing import Any

from node.dispatch.prefixes import Tree, add_function, remove_function

NAMES = [bytes(name) for size in range(5) for name in product(b"\0\xff", repeat=size)]


def test_indexes_come_and_go(client: Any) -> None:
    rng, indexes = random.Random(0), dict[int, tuple[bytes, ...]]()
    for step in range(40):
        if indexes.pop(name := rng.randrange(6), None):
            client.call("FT.DROPINDEX", name)
        else:
            indexes[name] = tuple(rng.sample(NAMES, 2))
            client.call(
                "FT.CREATE", name, "PREFIX", 2, *indexes[name], "SKIPINITIALSCAN", "SCHEMA", "t", "TAG"
            )
        for key in NAMES:
            client.call("HSET", key, "t", step)
        for name, prefixes in indexes.items():
            _, *keys = client.call("FT.SEARCH", name, f"@t:{{{step}}}", "NOCONTENT", "LIMIT", 0, 99)
            assert keys == sorted(key for key in NAMES if key.startswith(prefixes))


def test_a_tree_without_functions_is_empty() -> None:
    rng = random.Random(0)
    tree: Tree = []
    for _ in range(50):
        prefixes = rng.choices(NAMES, k=8)
        for change in (add_function, remove_function):
            for prefix in rng.sample(prefixes, 8):
                change(tree, prefix, print)
        assert tree == []
