"""Readings of sensors: a day of raw samples, hourly means for ever, and queries across sensors by label.

A sensor's two series share a hash tag, because a compaction rule needs both in one slot. Sensors spread over
the cluster, and any node answers a query by label for all of them.
"""

from contextlib import suppress

from redis.cluster import RedisCluster
from redis.exceptions import ResponseError

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS


class Sensors:
    def __init__(self, redis: RedisCluster, site: str) -> None:
        self._series = redis.ts()
        self._site = site

    def _key(self, sensor: str, kind: str) -> str:
        return f"sensor:{{{self._site}:{sensor}}}:{kind}"

    def install(self, sensor: str, room: str) -> None:
        """Raises ResponseError if the sensor exists."""
        raw, hourly = self._key(sensor, "raw"), self._key(sensor, "hourly")
        self._series.create(raw, retention_msecs=DAY_MS, duplicate_policy="last")
        self._series.create(hourly, labels={"site": self._site, "room": room})
        self._series.createrule(raw, hourly, "avg", HOUR_MS)

    def record(self, sensor: str, time_ms: int, value: float) -> None:
        """Safe to repeat. A late reading corrects the mean of its hour."""
        self._series.add(self._key(sensor, "raw"), time_ms, value)

    def warmest_hours(self, room: str) -> dict[int, float]:
        """For each hour, the current one included, the highest mean among the room's sensors."""
        filters = [f"site={self._site}", f"room={room}"]
        groups = self._series.mrange("-", "+", filters, latest=True, groupby="room", reduce="max")
        if isinstance(groups, list):  # the shape of RESP2
            groups = {name: parts for group in groups for name, parts in group.items()}
        return {time_ms: value for parts in groups.values() for time_ms, value in parts[-1]}


def main() -> None:
    sensors = Sensors(RedisCluster(host="127.0.0.1", port=7000), "office")
    for sensor, values in (("window", (18, 19, 23)), ("door", (20, 21, 21))):
        with suppress(ResponseError):
            sensors.install(sensor, "hall")
        for number, value in enumerate(values):
            sensors.record(sensor, number * HOUR_MS // 2, value)
    print("hall:", sensors.warmest_hours("hall"))


if __name__ == "__main__":
    main()
