"""Commands on streams for replicas that are older than these."""

import pytest

from node.dataset.downgrade import encoded_for_older, known_to_older
from node.resp.encode import command

NO_OTHER = str(2**63 - 1)


@pytest.mark.parametrize(
    ("line", "known"),
    [
        ("XADD s IDMP producer 7 5-1 f v", "XADD s 5-1 f v"),
        ("XADD s IDMP producer 7 MAXLEN = 3 5-1 f v", "XADD s MAXLEN = 3 5-1 f v"),
        ("XADD s 5-1 idmp v", "XADD s 5-1 idmp v"),
        ("XCFGSET s IDMP-MAXSIZE 5", None),
        ("xidmprecord s producer 7 5-1", None),
        ("XNACK s g FAIL IDS 2 1-1 2-1", "XCLAIM s g  0 1-1 2-1 TIME 0 JUSTID"),
        ("xnack s g silent force ids 1 1-1", "XCLAIM s g  0 1-1 TIME 0 JUSTID FORCE"),
        ("XNACK s g FATAL IDS 1 1-1", f"XCLAIM s g  0 1-1 TIME 0 JUSTID RETRYCOUNT {NO_OTHER}"),
        ("XNACK s g FAIL RETRYCOUNT 4 IDS 1 1-1", "XCLAIM s g  0 1-1 TIME 0 JUSTID RETRYCOUNT 4"),
        ("SET XNACK IDMP", "SET XNACK IDMP"),
    ],
)
def test_commands_are_translated_for_older_replicas(line: str, known: str | None) -> None:
    argv = line.encode().split(b" ")
    expected = None if known is None else known.encode().split(b" ")
    assert known_to_older(argv) == expected
    others = command([b"MULTI"]), command([b"EXEC"])
    reported = b"" if expected is None else command(expected)
    assert encoded_for_older(command(argv).join(others)) == reported.join(others)
