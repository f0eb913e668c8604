"""A summary of a site's traffic in fixed memory: who is new, which pages are popular, how slow requests are.

A Bloom filter remembers a million visitors in 2 MB, and mistakes one new visitor in a thousand for a known
one. A top-k keeps the most requested pages, and a t-digest the distribution of latencies. None of them can
forget, so give each day a summary of its own and let it expire.
"""

from redis.cluster import RedisCluster
from redis.exceptions import ResponseError


class TrafficSummary:
    def __init__(self, redis: RedisCluster, name: str, visitors: int = 1_000_000) -> None:
        self._redis = redis
        self._visitors, self._pages, self._latency = (
            f"traffic:{name}:{part}" for part in ("visitors", "pages", "latency")
        )
        for request in (
            ("BF.RESERVE", self._visitors, 0.001, visitors),
            ("TOPK.RESERVE", self._pages, 10, 2000, 5, 0.9),
            ("TDIGEST.CREATE", self._latency),
        ):
            try:
                redis.execute_command(*request)
            except ResponseError as error:
                if "exists" not in str(error):  # else another process was first
                    raise

    def record(self, visitor: str, page: str, latency_ms: float) -> bool:
        """Returns whether the visitor is new."""
        self._redis.topk().add(self._pages, page)
        self._redis.tdigest().add(self._latency, [latency_ms])
        return bool(self._redis.bf().add(self._visitors, visitor))

    def popular_pages(self) -> list[tuple[str, int]]:
        found = self._redis.execute_command("TOPK.LIST", self._pages, "WITHCOUNT")
        return [(_text(page), count) for page, count in zip(found[::2], found[1::2], strict=True)]

    def latency_ms(self, *quantiles: float) -> list[float]:
        return [float(each) for each in self._redis.tdigest().quantile(self._latency, *quantiles)]


def _text(page: bytes | str) -> str:
    return page.decode() if isinstance(page, bytes) else page


def main() -> None:
    summary = TrafficSummary(RedisCluster(host="127.0.0.1", port=7000), "today")
    new = sum(summary.record(f"visitor {n % 40}", f"/page/{n % 7 % 4}", 5 + n % 50) for n in range(100))
    print("new visitors:", new)
    print("popular pages:", summary.popular_pages())
    print("median and p99 in ms:", summary.latency_ms(0.5, 0.99))


if __name__ == "__main__":
    main()
