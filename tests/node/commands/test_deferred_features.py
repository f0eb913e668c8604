"""What docs/compatibility.md lists as waiting for its formats is refused, and stores nothing."""

from typing import Any

import pytest


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        ("SADDEX k EX 1 MEMBERS 1 a", "unknown command 'SADDEX'"),
        ("SEXPIRE k 1 MEMBERS 1 a", "unknown command 'SEXPIRE'"),
        ("BLESS SET k NO-EVICT", "unknown command 'BLESS'"),
        ("BACKUP START", "unknown command 'BACKUP'"),
        ("CONFIG SET preload-file rdb:x", "Unknown option"),
        ("CONFIG SET bitmap-default-roaring yes", "Unknown option"),
        ("CMS.INITBYDIM k 10 5 CELL_SIZE 2", "CELL_SIZE is not supported"),
        ("CMS.INITBYPROB k 0.1 0.1 CELL_SIZE 2", "CELL_SIZE is not supported"),
        ("CMS.INITBYDIM k 10 5 other", "wrong number of arguments"),
    ],
)
def test_it_is_refused(client: Any, request_: str, error: str) -> None:
    assert error in client.error(*request_.split())
    assert client.call("DBSIZE") == 0
