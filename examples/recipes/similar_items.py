"""Vector search: the items most like a text, or like another item, among those that a filter lets through.

A vector set is one key, and so lies on one node. Here items are spread over several sets by their names; a
search asks all of them at once and keeps the best, so it uses every node. One set alone finds 10 of 100,000
vectors in a tenth of a millisecond: begin with `parts=1`, and add parts for memory or for many searches.
Searches go on while slots move and after a primary has died: redis-py asks again until a replica serves.

In earnest a model turns texts into vectors. `embed` below counts groups of three letters, which needs none.
"""

import json
import math
import struct
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from zlib import crc32

from redis.cluster import RedisCluster

DIMENSIONS = 256


class SimilarItems:
    """Items have a vector and attributes, `{"year": 1984}`, that filters can ask for: `.year >= 1980`."""

    def __init__(self, redis: RedisCluster, name: str, parts: int = 1) -> None:
        self._redis = redis
        self._keys = [f"similar:{name}:{part}" for part in range(parts)]
        self._pool = ThreadPoolExecutor(parts)

    def add(self, item: str, vector: list[float], attributes: dict[str, Any] | None = None) -> None:
        """Or gives the item another vector."""
        told = json.dumps(attributes or {})
        self._redis.execute_command("VADD", self._key(item), "FP32", _blob(vector), item, "SETATTR", told)

    def remove(self, item: str) -> bool:
        return bool(self._redis.execute_command("VREM", self._key(item), item))

    def like(self, vector: list[float], count: int = 10, where: str = "") -> list[tuple[str, float]]:
        """Items with their similarity, 1 for the same direction, the best first."""
        options = ["WITHSCORES", "COUNT", count, *(["FILTER", where] if where else [])]

        def ask(key: str) -> Any:
            return self._redis.execute_command("VSIM", key, "FP32", _blob(vector), *options)

        found = [each for reply in self._pool.map(ask, self._keys) for each in _pairs(reply)]
        return sorted(found, key=lambda each: -each[1])[:count]

    def like_item(self, item: str, count: int = 10, where: str = "") -> list[tuple[str, float]]:
        """The same for an item that is there, without itself."""
        vector = self._redis.execute_command("VEMB", self._key(item), item)
        found = self.like([float(each) for each in vector], count + 1, where)
        return [each for each in found if each[0] != item][:count]

    def _key(self, item: str) -> str:
        return self._keys[crc32(item.encode()) % len(self._keys)]


def _blob(vector: list[float]) -> bytes:
    return struct.pack(f"<{len(vector)}f", *vector)


def _pairs(reply: Any) -> list[tuple[str, float]]:
    """A dict with RESP3, else names and scores in turn."""
    pairs = reply.items() if isinstance(reply, dict) else zip(reply[::2], reply[1::2], strict=True)
    return [(name.decode(), float(score)) for name, score in pairs]


def embed(text: str) -> list[float]:
    vector = [0.0] * DIMENSIONS
    letters = f"  {text.lower()} "
    for at in range(len(letters) - 2):
        vector[crc32(letters[at : at + 3].encode()) % DIMENSIONS] += 1
    return [math.sqrt(each) for each in vector]


def main() -> None:
    films = SimilarItems(RedisCluster(host="127.0.0.1", port=7000), "films", parts=3)
    for title, year in (
        ("The Terminator", 1984),
        ("Terminator 2", 1991),
        ("Amadeus", 1984),
        ("The Matrix", 1999),
    ):
        films.add(title, embed(title), {"year": year})
    print("like 'terminators':", films.like(embed("terminators"), count=2))
    print(
        "of the nineties:", films.like(embed("terminators"), count=1, where=".year >= 1990 and .year < 2000")
    )
    print("like The Terminator:", films.like_item("The Terminator", count=1))


if __name__ == "__main__":
    main()
