"""used_memory is what the allocators have handed out: it follows what is made and what is freed."""

import gc
import subprocess
import sys
import time
import timeit

import pytest

from node.observe import memory
from node.observe.memory import MemoryWatch, Usage
from node.observe.python_heap import count_python_heap

MB = 1 << 20


@pytest.mark.parametrize("size", [100, 3000, 500_000], ids=["python's blocks", "heap", "mappings"])
def test_what_is_made_is_counted_and_what_is_freed_no_more(size):
    count_python_heap()
    gc.collect()
    before = memory.usage().used_bytes
    data = [bytes([65]) * (size + number % 7) for number in range(20 * MB // size)]
    full = memory.usage().used_bytes
    assert 19 * MB < full - before < 33 * MB  # small objects have headers, and a place in the list
    del data[::2]
    half = memory.usage().used_bytes
    assert 0.4 * (full - before) < half - before < 0.6 * (full - before)
    del data
    assert memory.usage().used_bytes - before < MB


MEASURE = f"""
from node.base.free_memory import total_bytes
from node.observe import memory
memory.MemoryWatch(int, int)
data = b"x" * {30 * MB}
print(*memory.usage()[:3], total_bytes())
"""


def test_what_is_used_is_resident():
    """In a process of its own, since tests before may have taken memory that they never touched."""
    reported = subprocess.run(
        [sys.executable, "-c", MEASURE], capture_output=True, text=True, check=True
    ).stdout
    used, resident, private, total = map(int, reported.split())
    assert 30 * MB < used <= private * 1.05
    assert private < resident < total


def test_measuring_costs_no_more_than_its_share(monkeypatch):
    watch = MemoryWatch(int, int)
    now_s, measurements = 100.0, 0

    def usage() -> Usage:
        nonlocal measurements, now_s
        measurements += 1
        now_s += 0.01
        return Usage(measurements, measurements)

    monkeypatch.setattr(memory, "usage", usage)
    monkeypatch.setattr(memory.time, "monotonic", lambda: now_s)
    monkeypatch.setattr(memory.time, "thread_time", lambda: now_s)
    assert watch.measure() == Usage(1, 1)
    assert watch.cost_s == pytest.approx(0.01)
    now_s += 0.15
    assert watch.measure(share=0.05) == Usage(1, 1)
    now_s += 0.06
    assert watch.measure(share=0.05) == Usage(2, 2)
    assert watch.measure() == Usage(3, 3)


@pytest.mark.usefixtures("no_collections")
def test_the_program_is_not_counted(monkeypatch):
    monkeypatch.setattr(memory, "usage", lambda: Usage(20 * MB, 40 * MB, 27 * MB))
    watch = MemoryWatch(lambda: 4 * MB, int)
    watch.started()
    assert watch.measure() == Usage(0, 40 * MB, 27 * MB)
    counted = memory.memory.counted_bytes() + memory.memory.exempt_bytes()
    monkeypatch.setattr(memory, "usage", lambda: Usage(26 * MB, 50 * MB, 37 * MB, counted))
    assert watch.measure() == Usage(6 * MB, 50 * MB, 37 * MB, counted)
    assert watch.beside_bytes == 31 * MB
    assert watch.used_bytes() == pytest.approx(6 * MB, abs=MB / 10)


def test_the_heap_of_lua_is_not_counted(client):
    client.call("EVAL", "return 1", 0)
    before = memory.usage().used_bytes
    client.call("EVAL", "return #string.rep('x', 2000000)", 0)
    assert client.node.scripting.memory_bytes() > 2_000_000
    assert memory.usage().used_bytes - before < MB / 4


def test_a_fragmented_heap_does_not_slow_a_measurement():
    """The C library's own statistics visit each of the 200,000 free chunks, which takes many milliseconds."""

    def cost_s() -> float:
        return min(timeit.repeat(memory.usage, timer=time.thread_time, number=1, repeat=20))

    data = [bytes(520 + number % 100) for number in range(400_000)]
    whole_s = cost_s()
    del data[::2]
    assert cost_s() < 1.5 * whole_s + 0.001


def test_the_debug_allocator_of_python_is_left_alone():
    """Its pointers are not the C library's, which would crash when asked for their size."""
    subprocess.run([sys.executable, "-X", "dev", "-c", MEASURE], capture_output=True, check=True)


def test_peak_is_the_maximum_of_all_measurements(monkeypatch):
    watch = MemoryWatch(int, int)
    figures = iter([9 << 40, 1])
    monkeypatch.setattr(memory, "usage", lambda: Usage(next(figures), 0))
    watch.measure()
    watch.measure()
    assert watch.peak_bytes == 9 << 40


def test_statistics_name_both_allocators():
    text = memory.statistics()
    assert "bytes in allocated blocks" in text
    assert "from the C library" in text


@pytest.mark.parametrize(("size", "shown"), [(0, "0B"), (1023, "1023B"), (1536, "1.50K"), (5 << 30, "5.00G")])
def test_amounts_for_people(size, shown):
    assert memory.human(size) == shown
