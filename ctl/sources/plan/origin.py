"""Describes the source of an import or a verification: a server, a cluster or files."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from ctl.core.plan.optional_types import TypeCount
from ctl.snapshot import Address, ClusterSnapshot, NodeLine, keys_by_database
from ctl.sources.plan.formats import FileFormat
from gossip.slots import slot_in

STALE = "The source is a replica with no link to its primary, so it may lack data."


@dataclass(frozen=True, slots=True)
class FileContents:
    """What the source's files hold: `base_keys` keys, and then a number of `commands`.

    `snapshot` is an RDB file with the result; None if the files are empty. `torn` says what is truncated,
    and `skipped` what else is left out, such as commands that failed, and why. The commands give this result
    in each of the `formats`.
    """

    snapshot: Path | None
    files: int = 1
    base_keys: int = 0
    commands: int = 0
    torn: str = ""
    skipped: Mapping[str, str] = field(default_factory=dict)
    formats: tuple[FileFormat, ...] = ()


@dataclass(frozen=True, slots=True)
class DataSource:
    """Where keys come from: one server, the primaries of a cluster (`snapshot`), or files. `node` is the
    address that the user gave.
    """

    title: str
    node: Address | None = None
    nodes: tuple[Address, ...] = ()
    replicas: tuple[Address, ...] = ()
    snapshot: ClusterSnapshot | None = None
    contents: FileContents | None = None
    keys: int | None = None
    size_bytes: int | None = None
    databases: frozenset[int] = field(default_factory=frozenset)
    rare: Mapping[str, TypeCount] = field(default_factory=dict)  # by kind
    watched: bool | None = False  # by sentinels; None if the server does not say
    closed: bool = False  # refuses writes because of a cut-over
    is_replica: bool = False
    is_keydb: bool = False
    is_stale: bool = False
    has_tls: bool = False
    server_ids: frozenset[str] = frozenset()  # run and replication IDs, of a standalone server

    @property
    def is_shoal_cluster(self) -> bool:
        views = self.snapshot.views if self.snapshot else ()
        return any(view.info.get("server_name") == "shoal" for view in views)

    def line_of(self, node: Address) -> NodeLine | None:
        """The slots and the epoch of a cluster's primary."""
        primaries = self.snapshot.primaries if self.snapshot else ()
        return next((each.line for each in primaries if each.address == node and each.line.slots), None)

    def slot_of(self, db: int, key: bytes) -> int:
        return slot_in(db, key, has_unsharded=bool(self.snapshot and self.snapshot.unsharded))

    def owner_of(self, db: int, key: bytes) -> Address | None:
        """The one of `nodes` that has the key."""
        if self.snapshot is None:
            return self.node
        slot = self.slot_of(db, key)
        return next(member.address for member in self.snapshot.primaries if slot in member.line.slots)

    @property
    def reopening(self) -> str:
        """The ctl command that lets the source accept writes again, quoted for a message."""
        options = " with the same TLS options" if self.has_tls else ""
        return f"`ctl cluster import {self.node} --reopen`{options}"


def databases_to_scan(info: Mapping[str, str]) -> dict[int, int]:
    """Their numbers of keys. Database 0 is always among them: a hosted server's INFO may list none."""
    return {0: 0} | keys_by_database(info)


def is_keydb(info: Mapping[str, str]) -> bool:
    """Whether this INFO is KeyDB's, which calls itself Redis. Its DUMP leaves out the TTLs of members."""
    return "mvcc_depth" in info
