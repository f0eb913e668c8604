"""The group vector_set beside Redis 8.8: every option and every error."""

import struct
from typing import Any

import pytest

SETS = [
    ["VADD", "v", "VALUES", 3, 1, 2, 3, "a", "SETATTR", '{"year": 1984}'],
    ["VADD", "v", "VALUES", 3, 1, 2, 2.5, "b", "CAS"],
    ["VADD", "v", "VALUES", 3, -1, 0.5, 3, "c", "EF", 10, "Q8"],
    ["VADD", "f", "FP32", struct.pack("3f", 0.25, -2, 8), "a", "NOQUANT"],
    ["VADD", "f", "FP32", struct.pack("3f", 1, 1, 1), "b", "NOQUANT", "M", 16],
    ["VADD", "bits", "VALUES", 3, 1, -2, 3, "a", "BIN"],
    ["VADD", "r", "REDUCE", 2, "VALUES", 3, 1, 0, 3, "a"],
    ["SET", "text", "x"],
]
REQUESTS = """\
VADD v VALUES 3 1 2 3 a|VADD v VALUES 2 1 2 x|VADD v VALUES 3 1 2 x|VADD v VALUES 3 1 2 3|VADD v VALUES 0 x
VADD v VALUES -1 x|VADD v VALUES x 1 x|VADD v VALUES 3 1 nan 3 x|VADD v VALUES 3 1 y 3 x|VADD v FP32 abc x
VADD v FP32 abcd x|VADD v XX 3 1 2 3 x|VADD v VALUES 99999999999 1 x|VADD v VALUES 65537 1 x
VADD v VALUES 3 1 2 3 x FOO|VADD v VALUES 3 1 2 3 x EF|VADD v VALUES 3 1 2 3 x EF 0
VADD v VALUES 3 1 2 3 x EF 1000001|VADD v VALUES 3 1 2 3 x EF y|VADD v VALUES 3 1 2 3 x M 3
VADD v VALUES 3 1 2 3 x M 4097|VADD v VALUES 3 1 2 3 x M 17|VADD v VALUES 3 1 2 3 x NOQUANT
VADD v VALUES 3 1 2 3 x BIN|VADD text VALUES 3 1 2 3 x|VADD v REDUCE 2 VALUES 3 1 2 3 x
VADD v REDUCE 0 VALUES 3 1 2 3 x|VADD v REDUCE 4 VALUES 3 1 2 3 x|VADD v REDUCE 3 VALUES 3 1 2 3 x
VADD r VALUES 3 1 2 3 x|VADD r VALUES 2 1 2 x|VADD r REDUCE 2 VALUES 4 1 2 3 4 x
VADD r REDUCE 2 VALUES 2 1 2 x|VADD r REDUCE 1 VALUES 3 1 2 3 x|VCARD v|VCARD none|VCARD text|VDIM v|VDIM r
VDIM none|VDIM text|VISMEMBER v a|VISMEMBER v z|VISMEMBER none a|VISMEMBER text a|VEMB v a|VEMB v a RAW
VEMB f a|VEMB f a raw|VEMB bits a|VEMB bits a RAW|VEMB v z|VEMB none a|VEMB v a FOO|VEMB text a|VGETATTR v a
VGETATTR v b|VGETATTR v z|VGETATTR none a|VGETATTR text a|VSETATTR v b {}|VSETATTR v z {}|VSETATTR none z {}
VSETATTR text a b|VSIM v ELE a|VSIM v ELE a WITHSCORES|VSIM v ELE a WITHATTRIBS
VSIM v ELE a WITHSCORES WITHATTRIBS COUNT 2|VSIM v ELE z|VSIM none ELE z|VSIM text ELE a
VSIM v VALUES 3 1 2 3 COUNT 1 TRUTH|VSIM v VALUES 3 1 2 3 COUNT 0|VSIM v VALUES 3 1 2 3 COUNT x
VSIM v VALUES 3 1 2 3 EPSILON 0.01|VSIM v VALUES 3 1 2 3 EPSILON 0|VSIM v VALUES 3 1 2 3 EPSILON x
VSIM v VALUES 3 1 2 3 EF 0|VSIM v VALUES 3 1 2 3 EF 2000000|VSIM v VALUES 3 1 2 3 FILTER-EF 0
VSIM v VALUES 3 1 2 3 FILTER-EF 5 NOTHREAD|VSIM v VALUES 3 1 2 3 FILTER .year==1984
VSIM v VALUES 3 1 2 3 FILTER .year==|VSIM v VALUES 3 1 2 3 FILTER (|VSIM v VALUES 3 1 2 3 FOO
VSIM v VALUES 3 1 2 3 COUNT|VSIM v VALUES 2 1 2|VSIM v XX a|VSIM v VALUES 3 1 2|VSIM r VALUES 2 1 2
VSIM r VALUES 4 1 2 3 4|VSIM r VALUES 3 1 2 3|VSIM v VALUES 3 1 2 3 COUNT 9000000000000000000
VLINKS v a X|VLINKS v a WITHSCORES X|VLINKS v z|VLINKS none a
VLINKS text a|VINFO none|VINFO text|VRANGE v - +|VRANGE v [a (c|VRANGE v (a [c|VRANGE v (a + 1
VRANGE v - + 0|VRANGE v - + -5|VRANGE v + -|VRANGE v - -|VRANGE v [ +|VRANGE v a +|VRANGE v - +x
VRANGE v - + x|VRANGE v [c [a|VRANGE none - +|VRANGE text - +|VRANGE v - + 1 2|VRANGE v [aa +
VRANDMEMBER none|VRANDMEMBER none 2|VRANDMEMBER v 0|VRANDMEMBER v x|VRANDMEMBER text|VRANDMEMBER v 1 2
VRANDMEMBER bits|VRANDMEMBER bits -3|TYPE v|OBJECT ENCODING v|VREM v z|VREM v a|VREM none a|VREM text a
VREM bits a|EXISTS bits|VADD v VALUES 3 2 2 2 b|VEMB v b|VCARD v
"""


@pytest.mark.parametrize("protocol", [2, 3])
def test_replies_are_those_of_redis(pair: Any, protocol: int) -> None:
    filling = [[arg if isinstance(arg, bytes) else str(arg).encode() for arg in args] for args in SETS]
    lines = filter(None, REQUESTS.replace("\n", "|").split("|"))
    pair.start(protocol)
    pair.run([("", args) for args in (*filling, *(line.encode().split() for line in lines))])
