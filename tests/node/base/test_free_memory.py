"""The memory that is left, on the machine and in a container."""

from pathlib import Path

import pytest

from node.base.free_memory import can_allocate, container_bytes, free_bytes, total_bytes

MACHINE = {"proc/meminfo": "MemTotal:       9000 kB\nMemFree:  10 kB\nMemAvailable:    2000 kB\n"}
VERSION_2 = {
    "sys/fs/cgroup/memory.max": "1000\n",
    "sys/fs/cgroup/memory.current": "700\n",
    "sys/fs/cgroup/memory.stat": "anon 600\nfile_mapped 7\nfile 100\ninactive_file 70\nactive_file 30\n",
}
VERSION_1 = {
    "sys/fs/cgroup/memory/memory.limit_in_bytes": "1000\n",
    "sys/fs/cgroup/memory/memory.usage_in_bytes": "900\n",
    "sys/fs/cgroup/memory/memory.stat": "cache 7\ntotal_cache 200\ntotal_inactive_file 200\n",
}


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({}, None),
        (MACHINE, 2000 << 10),
        (MACHINE | VERSION_2, 400),
        (MACHINE | VERSION_1, 300),
        (VERSION_2, 400),
        (MACHINE | VERSION_2 | {"sys/fs/cgroup/memory.max": "max\n"}, 2000 << 10),
        (MACHINE | VERSION_2 | {"sys/fs/cgroup/memory.current": "5000\n"}, 1),
        (
            MACHINE | VERSION_1 | {"sys/fs/cgroup/memory/memory.limit_in_bytes": f"{2**63 - 4096}\n"},
            2000 << 10,
        ),
    ],
)
def test_the_least_figure_counts(tmp_path: Path, files: dict[str, str], expected: int | None) -> None:
    assert free_bytes(written(tmp_path, files)) == expected


def written(root: Path, files: dict[str, str]) -> bytes:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return bytes(root)


def cgroup(version: int, path: str, limit: int | None, used: int) -> dict[str, str]:
    if version == 2:
        folder = f"sys/fs/cgroup{path}"
        files = {"max": limit or "max", "current": used, "stat": "file 0"}
    else:
        folder = f"sys/fs/cgroup/memory{path}"
        files = {"limit_in_bytes": limit or 2**63 - 4096, "usage_in_bytes": used, "stat": "total_cache 0"}
    return {f"{folder}/memory.{name}": f"{text}\n" for name, text in files.items()}


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize(
    ("own", "cgroups", "limit", "free"),
    [
        pytest.param("/", [("", 1000, 300)], 1000, 700, id="cgroup namespace"),
        pytest.param("/docker/1f", [("", 1000, 300)], 1000, 700, id="host's path"),
        pytest.param("/docker/1f/a", [("", 1000, 300), ("/a", 500, 100)], 500, 400, id="below host's path"),
        pytest.param("/s.slice/a", [("/s.slice/a", 1000, 300), ("/s.slice/b", 9, 1)], 1000, 700, id="unit"),
        pytest.param("/k/pod/c", [("/k/pod", 1000, 300), ("/k/pod/c", None, 200)], 1000, 700, id="pod"),
        pytest.param("/k/c", [("/k", 5000, 4900), ("/k/c", 1000, 300)], 1000, 100, id="full parent"),
        pytest.param("/a", [("/a", None, 300)], None, None, id="no limit"),
        pytest.param("/" + "a" * 2000, [("/b", 1000, 300)], None, None, id="very long path"),
    ],
)
def test_the_lowest_limit_of_nested_cgroups_counts(
    tmp_path: Path,
    version: int,
    own: str,
    cgroups: list[tuple[str, int | None, int]],
    limit: int | None,
    free: int | None,
) -> None:
    lines = f"0::{own}\n" if version == 2 else f"10:cpu,cpuacct:/other\n4:memory:{own}\n0::/\n"
    files = {"proc/self/cgroup": lines}
    for each in cgroups:
        files |= cgroup(version, *each)
    root = written(tmp_path, files)
    assert (container_bytes(root), free_bytes(root)) == (limit, free)


@pytest.mark.parametrize(
    ("version", "stat_mb", "free_mb"),
    [
        pytest.param(2, {"anon": 300, "file": 700, "shmem": 700, "inactive_anon": 1000}, 24, id="v2 tmpfs"),
        pytest.param(1, {"total_rss": 300, "total_cache": 700, "total_shmem": 700}, 24, id="v1 tmpfs"),
        pytest.param(2, {"file": 700, "inactive_file": 100, "unevictable": 600}, 124, id="v2 locked files"),
        pytest.param(2, {"file": 700, "inactive_file": 200, "active_file": 500}, 724, id="v2 page cache"),
        pytest.param(
            1,
            {"active_file": 9, "total_cache": 700, "total_inactive_file": 200, "total_active_file": 500},
            724,
            id="v1 page cache",
        ),
        pytest.param(2, {"slab_reclaimable": 600, "slab_unreclaimable": 100, "slab": 700}, 624, id="v2 slab"),
        pytest.param(2, {"inactive_file": 1001}, 1024, id="statistics lag behind"),
    ],
)
def test_only_what_the_kernel_can_reclaim_counts_as_free(
    tmp_path: Path, version: int, stat_mb: dict[str, int], free_mb: int
) -> None:
    files = cgroup(version, "", 1024 << 20, 1000 << 20)
    [stat] = (name for name in files if name.endswith(".stat"))
    files[stat] = "".join(f"{name} {size_mb << 20}\n" for name, size_mb in ({"pgfault": 1} | stat_mb).items())
    assert free_bytes(written(tmp_path, files)) == free_mb << 20


@pytest.mark.parametrize(
    ("hard", "high", "limit"),
    [(1000, "800", 800), (None, "800", 800), (1000, "max", 1000), (900, "950", 900)],
)
@pytest.mark.parametrize("own", ["/s.slice", "/s.slice/a"])
def test_the_throttling_limit_counts_too(
    tmp_path: Path, own: str, hard: int | None, high: str, limit: int
) -> None:
    files = cgroup(2, own, None, 300) | cgroup(2, "/s.slice", hard, 300)
    files |= {"proc/self/cgroup": f"0::{own}\n", "sys/fs/cgroup/s.slice/memory.high": f"{high}\n"}
    root = written(tmp_path, files)
    assert (container_bytes(root), free_bytes(root)) == (limit, limit - 300)


@pytest.mark.parametrize(("inherited", "limit", "free"), [(1000, 1000, 700), (2**63 - 4096, None, None)])
def test_version_1_reports_the_limit_of_a_parent_that_is_not_mounted(
    tmp_path: Path, inherited: int, limit: int | None, free: int | None
) -> None:
    files = cgroup(1, "", None, 300) | {"proc/self/cgroup": "4:memory:/task/container\n"}
    files["sys/fs/cgroup/memory/memory.stat"] += f"hierarchical_memory_limit {inherited}\n"
    root = written(tmp_path, files)
    assert (container_bytes(root), free_bytes(root)) == (limit, free)


def test_controllers_can_share_a_hierarchy(tmp_path: Path) -> None:
    files = cgroup(1, "/a:b", 1000, 300) | {"proc/self/cgroup": "5:name=memory:/c\n4:cpu,memory,pids:/a:b\n"}
    assert free_bytes(written(tmp_path, files)) == 700


def test_a_limit_counts_without_statistics(tmp_path: Path) -> None:
    assert free_bytes(written(tmp_path, MACHINE | {"sys/fs/cgroup/memory.max": "1000\n"})) == 1000


def test_a_limit_above_the_memory_of_the_machine_is_none(tmp_path: Path) -> None:
    assert container_bytes(written(tmp_path, cgroup(2, "", 2 * total_bytes(), 0))) is None


def test_only_what_fits_can_be_allocated() -> None:
    assert can_allocate(1 << 20)
    assert not can_allocate(1 << 50)
    assert not can_allocate(2**64 - 1)
