"""A client caches what it reads, with CLIENT TRACKING. Every value that changes is invalidated."""

from waiting import wait_until
from whole_cluster.session import RESUME_S
from whole_cluster.workloads.base import Workload


class Cache(Workload):
    needs = {"protocol": 3}

    def start(self):
        self._keys = [b"%b%d" % (self.prefix, number) for number in range(20)]
        self._cached: dict[bytes, bytes | None] = {}
        self._writer, self._reader = self.session(), self.session()
        mode = ("BCAST", "PREFIX", self.prefix) if self.client.seed % 2 else ()
        self._reader.greeting.append(("CLIENT", "TRACKING", "ON", *mode))
        self._reader.on_disconnect = self._cached.clear
        self._write_all()
        return [self._write, self._read]

    def _write(self) -> None:
        self._writer.call("SET", self.rng.choice(self._keys), self.next_number())

    def _write_all(self) -> None:
        for key in self._keys:
            self._writer.call("SET", key, self.next_number())

    def _read(self) -> None:
        """An invalidation that arrives with a reply may concern that reply, so it is applied afterwards."""
        if (key := self.rng.choice(self._keys)) not in self._cached:
            self._cached[key] = self._reader.call("GET", key)
        self._invalidate()

    def _invalidate(self) -> None:
        self._reader.tidy()
        for connection in self._reader.connections.values():
            for _, keys in connection.pushes:
                for key in self._keys if keys is None else keys:
                    self._cached.pop(key, None)
            connection.pushes.clear()

    def finish(self) -> None:
        def is_empty() -> bool:
            self._invalidate()
            return not self._cached

        self._write_all()
        wait_until(is_empty, "all keys that have changed are invalidated", timeout_s=RESUME_S)
