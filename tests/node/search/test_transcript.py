"""Replies equal those that Redis with its search module gave, in RESP2 and RESP3."""

from collections.abc import Callable
from typing import Any

import pytest

from transcripts import replay

DELIBERATE = {
    # Clients match these words; the recorded ones would make mem0 and Redis OM for Node fail.
    "FT.INFO none": b"-Unknown index name: index 'none' not found",
    "FT.DROPINDEX none": b"-Unknown index name\r\n",
    # Redis names an internal command.
    "FT.CREATE e SCHEMA": b"-ERR wrong number of arguments for 'ft.create'",
    # Redis reads `+1` as a number, and so refuses a valid expression.
    "FT.AGGREGATE i * APPLY @nope+1 AS x": b"-Property `nope` not loaded nor in schema",
}
SPELLING = {  # The score is the share of documents that have the term; Redis gives 4 for one of one.
    2: b"*1\r\n*3\r\n+TERM\r\n$5\r\nketle\r\n*1\r\n*2\r\n$1\r\n1\r\n$6\r\nkettle\r\n",
    3: b"%1\r\n+results\r\n%1\r\n$5\r\nketle\r\n*1\r\n%1\r\n$6\r\nkettle\r\n,1\r\n",
}
STEADY_OF_INFO = (
    *(b"index_name", b"index_options", b"index_definition", b"attributes", b"num_docs", b"stopwords_list"),
    *(b"hash_indexing_failures", b"Index Errors"),
)


def steady(request: list[bytes], reply: Any) -> object:
    """Without sizes and timings, and without the order of documents that have equal scores."""
    if request[0] == b"FT.SEARCH":
        return sorted(map(repr, reply[b"results"] if isinstance(reply, dict) else reply))
    fields = reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))
    return {name: fields.get(name) for name in STEADY_OF_INFO}


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_transcript(client: Any, advance: Callable[[int], None], protocol: int) -> None:
    def pause(ms: int) -> None:
        advance(ms)
        client.raw("FT.SEARCH", "i", "*")  # waits for the scan of existing keys

    pair = b"*1\r\n*2\r\n" if protocol == 2 else b"%1\r\n"
    deliberate = DELIBERATE | {
        # A timeout is an error instead of a silently partial result, so it comes later.
        "FT.CONFIG GET TIMEOUT": pair + b"+TIMEOUT\r\n$5\r\n10000\r\n",
        "FT.CONFIG GET ON_TIMEOUT": pair + b"+ON_TIMEOUT\r\n$4\r\nfail\r\n",
        "FT.SPELLCHECK i ketle": SPELLING[protocol],
    }
    assert replay("search", client.raw, protocol, deliberate=deliberate, steady=steady, pause=pause) == []
