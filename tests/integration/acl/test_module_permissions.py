"""Which reads of the modules' types a user may run who may only write the key."""

import pytest


@pytest.fixture(scope="module")
def writer(shared_node):
    client = shared_node.connect()
    client.call("TS.ADD", "k", 1, 2)
    client.call("ACL", "SETUSER", "writer", "on", ">p", "%W~k", "+@all")
    client.call("AUTH", "writer", "p")
    return client


@pytest.mark.parametrize(
    "command",
    [
        "TS.READ k -", "TS.NRANGE 1 k - +", "TS.NREVRANGE 1 k - +", "VCARD k", "VDIM k", "VINFO k",
        "TS.GET k", "TS.RANGE k - +", "TS.REVRANGE k - +",
        "VISMEMBER k a", "VEMB k a", "FT.SUGLEN k", "JSON.DEBUG MEMORY k", "JSON.GET k", "BF.EXISTS k a",
    ],
)  # fmt: skip
def test_a_read_is_refused(writer, command):
    assert str(writer.call(*command.split())).startswith("NOPERM")
