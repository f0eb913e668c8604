"""The memory that is left, on the machine and in a container."""

from __future__ import annotations

from pathlib import Path

import pytest

from node.base.free_memory import can_allocate, free_bytes

MACHINE = {"proc/meminfo": "MemTotal:       9000 kB\nMemFree:  10 kB\nMemAvailable:    2000 kB\n"}
VERSION_2 = {
    "sys/fs/cgroup/memory.max": "1000\n",
    "sys/fs/cgroup/memory.current": "700\n",
    "sys/fs/cgroup/memory.stat": "anon 600\nfile_mapped 7\nfile 100\n",
}
VERSION_1 = {
    "sys/fs/cgroup/memory/memory.limit_in_bytes": "1000\n",
    "sys/fs/cgroup/memory/memory.usage_in_bytes": "900\n",
    "sys/fs/cgroup/memory/memory.stat": "cache 7\ntotal_cache 200\n",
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
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert free_bytes(bytes(tmp_path)) == expected


def test_only_what_fits_can_be_allocated() -> None:
    assert can_allocate(1 << 20)
    assert not can_allocate(1 << 50)
    assert not can_allocate(2**64 - 1)
