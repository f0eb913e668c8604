"""A shopping cart as a JSON document, which clients change in place without reading it first.

A cart is one key, so each command on it is atomic, and two clients that add at once both count. An item's
name goes into a path as a JSON string, so that no name can be read as the syntax of paths.
"""

import json
from typing import Any

from redis.cluster import RedisCluster


class Cart:
    def __init__(self, redis: RedisCluster, customer: str) -> None:
        self._json: Any = redis.json()
        self._key = f"cart:{customer}"
        self._json.set(self._key, "$", {"customer": customer, "lines": {}}, nx=True)

    def add(self, item: str, price_cents: int, count: int = 1) -> None:
        self._json.set(self._key, _line(item), {"item": item, "cents": price_cents, "count": 0}, nx=True)
        self._json.numincrby(self._key, f"{_line(item)}.count", count)

    def remove(self, item: str) -> bool:
        return bool(self._json.delete(self._key, _line(item)))

    def items_above(self, price_cents: int) -> list[str]:
        return sorted(self._json.get(self._key, f"$.lines[?@.cents > {price_cents:d}].item"))

    def total_cents(self) -> int:
        return sum(line["cents"] * line["count"] for line in self._json.get(self._key, "$.lines.*"))


def _line(item: str) -> str:
    return f"$.lines[{json.dumps(item)}]"


def main() -> None:
    cart = Cart(RedisCluster(host="127.0.0.1", port=7000), "ada")
    cart.add("kettle", 1950)
    cart.add('6" plate', 400, count=4)
    print("total in cents:", cart.total_cents())
    print("above 10.00:", cart.items_above(1000))


if __name__ == "__main__":
    main()
