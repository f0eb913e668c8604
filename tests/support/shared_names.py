"""Hashes whose templates a node cannot infer from their copies."""

import re

from shoal.testing import Server

LISTS = 40
_FILL = """for list = 1, ARGV[1] do
    local fields = {}
    for at = 1, 24 do fields[at] = list .. string.rep('n', 40) .. at end
    for key = 1, 20 do redis.call('HSET', KEYS[1] .. 'first' .. key, unpack(fields)) end
    for key = 1, 20 do redis.call('DEL', KEYS[1] .. 'first' .. key) end
    redis.call('HSET', KEYS[1] .. list, unpack(fields))
    redis.call('HDEL', KEYS[1] .. list, fields[3])
end"""


def fill_rare_lists(node: Server) -> None:
    """Leaves one hash of each list, with a gap, in the slot of `b`."""
    node.call("EVAL", _FILL, 1, "{b}", LISTS)
    assert sharing_count(node) == LISTS


def sharing_count(node: Server) -> int:
    return int(re.findall(rb"used by (\d+)", node.call("MEMORY", "MALLOC-STATS"))[0])
