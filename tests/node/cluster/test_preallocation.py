"""Room for lines that a killed process must not lose."""

import os
from pathlib import Path

from node.cluster.preallocation import RESERVE_BYTES, PreallocatedSpace


def _file(path: Path, text: bytes) -> int:
    path.write_bytes(text)
    return os.open(path, os.O_RDWR | os.O_APPEND)


def test_lines_are_in_the_file_at_once(tmp_path: Path) -> None:
    path, begin = tmp_path / "file", b"x" * 5_000 + b"\n"
    descriptor = _file(path, begin)
    reserve = PreallocatedSpace(descriptor)
    try:
        assert reserve.add(b"one\n")
        assert reserve.add(b"two\nthree\n")
        assert path.read_bytes().rstrip(b"\n") == begin + b"one\ntwo\nthree"
    finally:
        reserve.close()
        os.close(descriptor)
    assert len(path.read_bytes()) == len(begin) + RESERVE_BYTES


def test_what_does_not_fit_is_not_added(tmp_path: Path) -> None:
    """An empty line always stays at the end."""
    path = tmp_path / "file"
    descriptor = _file(path, b"begin\n")
    reserve = PreallocatedSpace(descriptor)
    try:
        assert reserve.add(b"y" * (RESERVE_BYTES - 10) + b"\n")
        assert not reserve.add(b"123456789\n")
        assert reserve.add(b"1234567\n")
    finally:
        reserve.close()
        os.close(descriptor)
    assert path.read_bytes().endswith(b"y\n1234567\n\n")
