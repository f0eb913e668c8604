"""Libraries of functions: however many there are, one more is as much work."""

import sys
from typing import Any

import pytest
from hiredis import ReplyError

LIBRARY = "#!lua name={0}\nredis.register_function('{1}', function() return '{0}' end)"


def calls_of(client: Any, *args: str) -> int:
    """How many functions Python calls for a command."""
    count = 0

    def record(_frame: object, event: str, _argument: object) -> None:
        nonlocal count
        count += event.endswith("call")

    sys.setprofile(record)
    try:
        client.call(*args)
    finally:
        sys.setprofile(None)
    return count


@pytest.mark.usefixtures("no_collections")
def test_one_more_library_is_as_much_work_among_many(client: Any) -> None:
    client.call("CONFIG", "SET", "slowlog-log-slower-than", -1)  # its entries take calls too
    client.call("FUNCTION", "LOAD", LIBRARY.format("first", "first"))
    alone = calls_of(client, "FUNCTION", "LOAD", LIBRARY.format("second", "second"))
    for number in range(300):
        client.call("FUNCTION", "LOAD", LIBRARY.format(f"lib{number}", f"f{number}"))
    assert calls_of(client, "FUNCTION", "LOAD", LIBRARY.format("third", "third")) < alone + 20
    assert calls_of(client, "FUNCTION", "DELETE", "third") < alone


def test_a_replaced_library_takes_its_functions_with_it(client: Any) -> None:
    client.call("FUNCTION", "LOAD", LIBRARY.format("a", "old"))
    client.call("FUNCTION", "LOAD", LIBRARY.format("b", "other"))
    client.call("FUNCTION", "LOAD", "REPLACE", LIBRARY.format("a", "new"))
    assert client.call("FCALL", "new", 0) == b"a"
    with pytest.raises(ReplyError, match="Function not found"):
        client.call("FCALL", "old", 0)
    client.call("FUNCTION", "LOAD", LIBRARY.format("c", "old"))
    assert client.call("FCALL", "old", 0) == b"c"


def test_a_name_that_another_library_has_is_refused_and_nothing_changes(client: Any) -> None:
    client.call("FUNCTION", "LOAD", LIBRARY.format("a", "f"))
    client.call("FUNCTION", "LOAD", LIBRARY.format("b", "g"))
    with pytest.raises(ReplyError, match="Function F already exists"):
        client.call("FUNCTION", "LOAD", "REPLACE", LIBRARY.format("b", "F"))
    assert (client.call("FCALL", "f", 0), client.call("FCALL", "g", 0)) == (b"a", b"b")


@pytest.mark.parametrize(("policy", "left"), [("FLUSH", [b"a"]), ("REPLACE", [b"a", b"b"])])
def test_restored_libraries_come_beside_others_or_in_their_place(
    client: Any, policy: str, left: list[bytes]
) -> None:
    client.call("FUNCTION", "LOAD", LIBRARY.format("a", "f"))
    dumped = client.call("FUNCTION", "DUMP")
    client.call("FUNCTION", "LOAD", LIBRARY.format("b", "g"))
    client.call("FUNCTION", "RESTORE", dumped, policy)
    assert sorted(library[1] for library in client.call("FUNCTION", "LIST")) == left
    assert client.call("FCALL", "f", 0) == b"a"
