"""`worker-threads auto` follows the affinity mask and the quotas of cgroups."""

import os

import pytest

from node.base.processors import usable_processors

VERSION_2 = {"proc/self/cgroup": "0::/pods/one\n"}
VERSION_1 = {"proc/self/cgroup": "5:memory:/other\n4:cpu,cpuacct:/one\n"}
ONE = "sys/fs/cgroup/cpu/one/cpu.cfs_"


@pytest.mark.parametrize(
    ("files", "count"),
    [
        ({}, 8),
        (VERSION_2 | {"sys/fs/cgroup/pods/one/cpu.max": "max 100000\n"}, 8),
        (VERSION_2 | {"sys/fs/cgroup/pods/one/cpu.max": "350000 100000\n"}, 3),
        (
            VERSION_2 | {"sys/fs/cgroup/pods/one/cpu.max": "max 100000", "sys/fs/cgroup/pods/cpu.max": "2 1"},
            2,
        ),
        (VERSION_2 | {"sys/fs/cgroup/cpu.max": "10000 100000\n"}, 1),
        (VERSION_2 | {"sys/fs/cgroup/cpu.max": "6400000 100000\n"}, 8),
        (VERSION_1 | {ONE + "quota_us": "400000\n", ONE + "period_us": "100000\n"}, 4),
        (VERSION_1 | {ONE + "quota_us": "-1\n", ONE + "period_us": "100000\n"}, 8),
        ({"proc/self/cgroup": "0::/\n", "sys/fs/cgroup/cpu.max": "200000 100000\n"}, 2),
        # Without a cgroup namespace, a container's own subtree is mounted.
        ({"proc/self/cgroup": "0::/docker/1f/a\n", "sys/fs/cgroup/a/cpu.max": "200000 100000\n"}, 2),
        (
            {
                "proc/self/cgroup": "6:cpuset:/\n4:cpu:/1f/one\n",
                ONE + "quota_us": "3",
                ONE + "period_us": "1",
            },
            3,
        ),
    ],
)
def test_the_lowest_limit_applies(tmp_path, monkeypatch, files, count):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(8)))
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert usable_processors(tmp_path) == count
