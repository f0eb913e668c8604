"""Tells a durable shard's primary which replicas cannot write their append-only files.

Equal disks fill up together. If the replicas' are full first, the primary refuses writes before its own is.
Its error must then name the disks, since no replica is missing.
"""

from gossip.messages import DISK_NOTES
from node.cluster.service import Cluster
from node.persistence.aof.writer import AofWriter

VALID_MS = 2_500
"""A replica repeats its report every second."""


class DiskErrors:
    def __init__(self, cluster: Cluster, file: AofWriter) -> None:
        self._cluster = cluster
        self._file = file
        self._reports: dict[str, tuple[str, int]] = {}  # by node ID: the error, and until when it counts

    def every_second(self) -> None:
        primary, error = self._cluster.core.state.me.primary, self._file.error.encode()
        if error and primary is not None and self._file.has_record:
            self._cluster.order(lambda core, now_ms: core.send_note([primary], error, now_ms, DISK_NOTES))

    def received(self, sender: str, note: bytes) -> None:
        error = " ".join(note[:200].decode(errors="replace").split())
        self._reports[sender] = error, self._cluster.now_ms() + VALID_MS

    def of_replicas(self) -> str:
        """Their addresses and errors; "" if none has one."""
        now_ms = self._cluster.now_ms()
        return ", ".join(
            f"{each.ip}:{each.port} ({report[0]})"
            for each in self._cluster.core.state.me.replicas
            if (report := self._reports.get(each.node_id)) and now_ms < report[1]
        )
