"""The two modes, durable and cache: what new nodes get, and the disk that the durable one needs."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from ctl.core.plan.sizes import size
from ctl.core.plan.steps import PlanError
from ctl.snapshot import ClusterSnapshot, Member
from ctl.text import listed
from node.base.modes import IMPLIED

CACHE = "cache"
TO_DURABLE = f"ctl cluster set-config {CACHE} no"
DISK_FACTOR = 8
"""Of a node's memory. A rewrite keeps four copies of the data, and each may be larger than that."""
LEAST_DISK_FACTOR = 4
DURABLE_NOTE = (
    f"Every acknowledged write is kept on disk. Allow each node {DISK_FACTOR} times the size of its data; "
    "--cache needs less, and is faster."
)
STAYS_A_CACHE = f"The cluster stays a cache. Once all nodes run Shoal, `{TO_DURABLE}` makes it durable."
CONVERSION_RISK = (
    "The cluster becomes a cache, so a failover can lose acknowledged writes. "
    f"With only Shoal nodes, `{TO_DURABLE}` converts it back."
)


def cache_note(cause: str) -> str:
    return f"{cause}, so this is a cache: it can lose acknowledged writes."


def weakening_directive(given: Mapping[str, str]) -> str:
    """One of Redis's directives among those `given`, if they make a node a cache; otherwise empty."""
    if given.items() >= IMPLIED["no"].items() or given.get(CACHE) == "no":
        return ""
    return next((name for name in ("appendonly", "appendfsync", "save") if name in given), "")


def mode_directives(given: Mapping[str, str], *, is_cache: bool) -> Mapping[str, str]:
    """What a new Shoal node needs besides the `given` directives. Redis can read all but `cache`."""
    if is_cache and CACHE not in given:
        return {CACHE: "yes"} if "appendonly" in given else {"appendonly": "no"}
    return {} if given.get(CACHE) == "yes" or weakening_directive(given) else IMPLIED["no"]


def ends_durability(values: Mapping[str, str]) -> bool:
    """Whether setting these directives makes a durable cluster a cache."""
    return any(
        values.get(name, kept).lower() != kept for name, kept in {**IMPLIED["no"], CACHE: "no"}.items()
    )


def with_implied(values: Mapping[str, str]) -> dict[str, str]:
    """Adds the directives that a change of the mode sets too."""
    implied = IMPLIED.get(values.get(CACHE, "").lower(), {})
    return {**values, **{name: value for name, value in implied.items() if name not in values}}


class Disk(NamedTuple):
    """One that `members` share. `room_bytes` counts their append-only files as free."""

    members: list[Member]
    room_bytes: int
    data_bytes: int


def small_disks(snapshot: ClusterSnapshot, factor: int) -> Iterator[Disk]:
    """Those with less room than `factor` times the data of their nodes."""
    sharing: defaultdict[tuple[str, str], list[Member]] = defaultdict(list)
    for member in snapshot.members:
        if member.view and (size := member.view.info.get("disk_total_bytes")):
            sharing[member.host, size].append(member)
    for members in sharing.values():
        infos = [member.view.info for member in members if member.view]
        free = min(int(info["disk_free_bytes"]) for info in infos)
        own, data = (
            sum(int(info.get(field, 0)) for info in infos)
            for field in ("aof_current_size", "used_memory_dataset")
        )
        if free + own < factor * data:
            yield Disk(members, free + own, data)


def require_disk(snapshot: ClusterSnapshot) -> None:
    """Raises PlanError if a disk could not hold the files of one rewrite."""
    for disk in small_disks(snapshot, LEAST_DISK_FACTOR):
        raise PlanError(
            f"the disk of {listed(each.name for each in disk.members)} has {size(disk.room_bytes)} free, "
            f"and the durable mode needs at least {size(LEAST_DISK_FACTOR * disk.data_bytes)}",
            f"Nothing was changed. Allow {DISK_FACTOR} times the size of the data.",
        )
