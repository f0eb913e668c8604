"""Compiled code finds the slots that the cluster has for keys."""

import random

from crcmod.predefined import mkPredefinedCrcFun

from gossip.slots import key_slot
from node.engine.core import crc16


def test_every_entry_of_the_tables_agrees_with_crcmod() -> None:
    """Each byte at each position of a key."""
    xmodem = mkPredefinedCrcFun("xmodem")
    for position in range(17):
        for byte in range(256):
            key = bytes(position) + bytes([byte]) + bytes(16 - position)
            assert crc16.key_slot(key) == key_slot(key) == xmodem(key) % 16384


def test_slots_are_those_of_the_cluster() -> None:
    """Of keys of every length, with and without a hash tag."""
    rng = random.Random(1)
    for size in range(64):
        for _ in range(50):
            key = rng.randbytes(size)
            tagged = key[: rng.randrange(9)] + b"{" + key[9:] + rng.choice([b"}", b"", b"}}"]) + b"after"
            assert crc16.key_slot(key) == key_slot(key)
            assert crc16.key_slot(tagged) == key_slot(tagged)


def test_each_slot_has_a_shortest_key() -> None:
    """The first and the last are those that Valkey 9.1 gives in cursors of CLUSTERSCAN."""
    keys = [crc16.shortest_key(slot) for slot in range(16384)]
    assert [key_slot(key) for key in keys] == list(range(16384))
    assert (keys[0], keys[1], keys[-1]) == (b"06S", b"Qi", b"6ZJ")
