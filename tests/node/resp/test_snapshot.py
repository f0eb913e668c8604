"""The framing of a full sync."""

import pytest

from node.resp.snapshot import SnapshotFrame

MARK = b"0123456789" * 4
FILE = b"abc" + MARK[:39] + b"def0"


@pytest.mark.parametrize(("line", "end"), [(b"$%d" % len(FILE), b""), (b"$EOF:" + MARK, MARK)])
def test_the_file_is_separated_from_what_follows_in_packets_of_any_size(line: bytes, end: bytes) -> None:
    for size in range(1, 100):
        frame, file, data = SnapshotFrame(line), b"", FILE + end + b"*1\r\n"
        while data and not frame.ended:
            file, data = file + frame.take(data[:size]), data[size:]
        assert (frame.ended, file, frame.rest + data) == (True, FILE, b"*1\r\n")


@pytest.mark.parametrize("line", [b"$-1", b"$x", b"$EOF:short", b"+5"])
def test_other_lines_are_refused(line: bytes) -> None:
    with pytest.raises(ValueError, match="b'"):
        SnapshotFrame(line)
