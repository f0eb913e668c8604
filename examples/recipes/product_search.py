"""A shop's search: products by their words and price, counts by brand, and completion of what is typed.

Products are ordinary hashes, spread over the shards. One index covers them all, and any node answers for the
whole cluster. A write is visible to the next query. What a visitor types is passed as parameters, so it is
never read as query syntax. The suggestions are a key of their own, which the application keeps up to date.
"""

import re

from redis.cluster import RedisCluster
from redis.commands.search import reducers
from redis.commands.search.aggregation import AggregateRequest
from redis.commands.search.field import NumericField, TagField, TextField
from redis.commands.search.index_definition import IndexDefinition
from redis.commands.search.query import Query
from redis.exceptions import ResponseError


class Products:
    """`redis` must decode responses."""

    def __init__(self, redis: RedisCluster, shop: str) -> None:
        self._redis, self._index = redis, redis.ft(f"products:{shop}")
        self._prefix, self._titles = f"product:{shop}:", f"titles:{shop}"
        fields = [TextField("title"), TagField("brand"), NumericField("cents", sortable=True)]
        try:
            self._index.create_index(fields, definition=IndexDefinition(prefix=[self._prefix]))
        except ResponseError as error:
            if "already exists" not in str(error):  # else another process was first
                raise

    def put(self, sku: str, title: str, brand: str, cents: int) -> None:
        self._redis.hset(self._prefix + sku, mapping={"title": title, "brand": brand, "cents": cents})
        self._redis.execute_command("FT.SUGADD", self._titles, title, 1)

    def find(self, typed: str, most_cents: int = 10**9) -> list[str]:
        """The titles of the ten cheapest products that have all the words, in any grammatical form."""
        words = {f"word{number}": word for number, word in enumerate(re.findall(r"\w+", typed))}
        clauses = [f"@cents:[0 {most_cents:d}]", *(f"@title:${name}" for name in words)]
        query = Query(" ".join(clauses)).sort_by("cents").return_field("title")
        return [product.title for product in self._index.search(query, words or None).docs]

    def count_by_brand(self) -> dict[str, int]:
        request = AggregateRequest("*").group_by("@brand", reducers.count().alias("count"))
        return {brand: int(count) for _, brand, _, count in self._index.aggregate(request).rows}

    def complete(self, typed: str) -> list[str]:
        """Tolerates one typing error."""
        return [each.string for each in self._index.sugget(self._titles, typed, fuzzy=True)]


def main() -> None:
    with RedisCluster(host="127.0.0.1", port=7000, decode_responses=True) as redis:
        products = Products(redis, "demo")
        products.put("1", "Steel kettle", "acme", 1950)
        products.put("2", "Whistling kettle", "zenith", 3400)
        products.put("3", "Running shoes", "acme", 8000)
        print("kettles up to 30.00:", products.find("kettles", most_cents=3000))
        print("by brand:", products.count_by_brand())
        print("'runing' may mean:", products.complete("runing"))


if __name__ == "__main__":
    main()
