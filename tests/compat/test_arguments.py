"""Every argument of every data command, replaced by numbers that overflow, numbers in odd clothes and words
that are none: both servers must give the same reply, be it the same error.
"""

from typing import Any

import pytest

Request = tuple[str, list[bytes]]

_SAMPLE = 23  # prime to the number of odd words, so that each meets some command

ODD = [
    b"9223372036854775807", b"9223372036854775808", b"-9223372036854775808", b"-9223372036854775809",
    b"18446744073709551615", b"18446744073709551616", b"4294967296", b"-1", b"0", b"-0", b"+1", b"01", b" 1",
    b"1 ", b"1.5", b"1e3", b"0x10", b"nan", b"inf", b"-inf", b"", b"*", b"$", b">", b"(", b"[", b"1" * 400,
    b"1e400", b"1e-400",
]  # fmt: skip

SETUP = [
    b"FLUSHALL",
    b"SET n 5",
    b"SET t hello",
    b"RPUSH l a b c",
    b"SADD s 1",
    b"HSET h f 1",
    b"ZADD z 1 a 2 b",
    b"ZADD y 1 a",
    b"XADD x 1-1 f v",
    b"XADD x 2-1 f v",
    b"XGROUP CREATE x g 0",
    b"XREADGROUP GROUP g c COUNT 1 STREAMS x >",
    b"GEOADD geo 13.361389 38.115556 p 15.087269 37.502669 q",
]
STATE = [b"GET n", b"GET t", b"LRANGE l 0 -1", b"SMEMBERS s", b"HGETALL h", b"ZRANGE z 0 -1 WITHSCORES",
         b"XLEN x", b"XPENDING x g", b"ZCARD geo", b"EXISTS new"]  # fmt: skip

REQUESTS = {
    "string": """
        INCRBY n 1; DECRBY n 1; INCRBYFLOAT n 1; SETRANGE t -1 x; GETRANGE t 0 1; SUBSTR t 0 1; SETEX new -1 v
        PSETEX new -1 v; SET new v EX -1; SET new v PX -1; GETEX n EX -1; LCS n t MINMATCHLEN 1 IDX
        SET new v EXAT 99999999999; SET new v PXAT 99999999999999; APPEND n 1; INCR n
    """,
    "bitmap": """
        SETBIT t -1 1; SETBIT t 1 2; GETBIT t 1; BITCOUNT t 0 1; BITCOUNT t 0 1 BIT; BITPOS t 1 0 1
        BITPOS t 0 0 1 BIT; BITFIELD t GET u8 0; BITFIELD t INCRBY i8 0 1; BITFIELD t SET u4 0 1
        BITFIELD t OVERFLOW SAT INCRBY u2 0 1; BITFIELD_RO t GET i5 1; BITOP NOT new t
    """,
    "list": """
        LINDEX l 1; LRANGE l 0 1; LTRIM l 0 1; LSET l 0 x; LREM l 1 a; LPOP l 1; RPOP l 1; LPOS l a RANK 1
        LPOS l a COUNT 1; LPOS l a MAXLEN 1; LMPOP 1 l LEFT COUNT 1; BLMPOP 0 1 l LEFT COUNT 1; BLPOP l 0
        BRPOP l 0; LMOVE l new LEFT RIGHT; BLMOVE l new LEFT RIGHT 0; BRPOPLPUSH l new 0; LINSERT l BEFORE a x
    """,
    "set": """
        SPOP s 1; SINTERCARD 1 s LIMIT 1; SSCAN s 0 COUNT 1; SMISMEMBER s a b; SISMEMBER s 1
    """,
    "hash": """
        HINCRBY h f 1; HINCRBYFLOAT h f 1; HSCAN h 0 COUNT 1; HMGET h f g; HSTRLEN h f
    """,
    "sorted set": """
        ZADD z 1 a; ZADD z GT CH 1 a; ZADD z INCR 1 a; ZINCRBY z 1 a; ZRANGE z 0 1; ZRANGE z 0 1 BYSCORE
        ZRANGE z (0 2 BYSCORE LIMIT 0 1; ZRANGE z [a [b BYLEX LIMIT 0 1; ZREVRANGE z 0 1; ZRANGEBYSCORE z 0 1
        ZRANGEBYSCORE z 0 1 LIMIT 0 1; ZREVRANGEBYSCORE z 1 0; ZCOUNT z 0 1; ZLEXCOUNT z - +
        ZRANGEBYLEX z - + LIMIT 0 1; ZREVRANGEBYLEX z + -; ZREMRANGEBYRANK z 0 1; ZREMRANGEBYSCORE z 0 1
        ZREMRANGEBYLEX z - +; ZPOPMIN z 1; ZPOPMAX z 1; ZMPOP 1 z MIN COUNT 1; BZMPOP 0 1 z MIN COUNT 1
        BZPOPMIN z 0; BZPOPMAX z 0; ZUNION 2 z y WEIGHTS 1 2 AGGREGATE SUM WITHSCORES
        ZINTERCARD 2 z y LIMIT 1
        ZINTER 2 z y WEIGHTS 1 2 WITHSCORES; ZDIFF 2 z y; ZUNIONSTORE new 2 z y WEIGHTS 1 2; ZSCAN z 0 COUNT 1
        ZRANGESTORE new z 0 1; ZINTERSTORE new 2 z y AGGREGATE MAX; ZDIFFSTORE new 2 z y
    """,
    "stream": """
        XADD x 3-1 f v; XADD x 3-* f v; XADD x MAXLEN 1 3-1 f v; XADD x MINID 1 3-1 f v; XRANGE x 0 9 COUNT 1
        XADD x MAXLEN ~ 1 LIMIT 1 3-1 f v; XREVRANGE x 9 0 COUNT 1; XTRIM x MAXLEN 1; XTRIM x MINID 2
        XTRIM x MAXLEN ~ 1 LIMIT 1; XDEL x 1-1; XREAD COUNT 1 STREAMS x 0; XSETID x 9-1
        XSETID x 9-1 ENTRIESADDED 9 MAXDELETEDID 1-1; XGROUP CREATE x new 0 ENTRIESREAD 1
        XGROUP SETID x g 0 ENTRIESREAD 1; XACK x g 1-1; XPENDING x g - + 1; XPENDING x g IDLE 0 - + 1
        XREADGROUP GROUP g c COUNT 1 STREAMS x 0; XINFO GROUPS x
    """,
    "geo": """
        GEOADD geo 1 2 r; GEODIST geo p q km; GEOSEARCH geo FROMLONLAT 15 37 BYRADIUS 200 km COUNT 1
        GEOSEARCH geo FROMLONLAT 15 37 BYBOX 400 400 km ASC; GEORADIUS geo 15 37 200 km COUNT 1
        GEORADIUSBYMEMBER geo p 200 km COUNT 1; GEOSEARCHSTORE new geo FROMMEMBER p BYRADIUS 200 km
    """,
    "generic": """
        EXPIRE n 100000; PEXPIRE n 100000000; EXPIREAT n 99999999999; PEXPIREAT n 99999999999999
        SORT l LIMIT 0 1 ALPHA; COPY n new DB 0; MOVE n 1; SCAN 0 COUNT 1000 MATCH none; OBJECT FREQ n
        EXPIRE n 100000 GT
        PFADD new 1; PFCOUNT new; SELECT 0; SORT_RO l BY nosort LIMIT 0 1 GET #; RESTORE new 0 x ABSTTL
    """,
}  # fmt: skip

BLOCKING_KEYS = {
    b"BLMPOP": 3, b"BLPOP": 1, b"BRPOP": 1, b"BLMOVE": 1, b"BRPOPLPUSH": 1, b"BZMPOP": 3, b"BZPOPMIN": 1,
    b"BZPOPMAX": 1,
}  # fmt: skip
"""Where their keys stand: with another key they would wait."""

NARROW = {b"LSET": 2}
"""Of this argument Redis and Valkey take the lower 32 bits, and change another element than was asked for."""

COMPARED = {b"XADD *": "-", b"XPENDING": "~", b"SCAN": "*", b"HGETALL": "*"}
"""How, as the harness's marks say, where the reply contains the time or comes in any order."""


def _cases(group: str) -> list[Request]:
    cases = []
    for line in REQUESTS[group].strip().replace("\n", ";").split(";"):
        args = line.encode().split()
        for at in range(1, len(args)):
            for odd in ODD:
                if at == NARROW.get(args[0]) and odd.lstrip(b"-").isdigit() and abs(int(odd)) >> 31:
                    continue
                # Redis reads times to wait as C's long double, of which 1e-400 is one.
                if at != BLOCKING_KEYS.get(args[0]) and (args[0] not in BLOCKING_KEYS or odd != b"1e-400"):
                    clock = b" *" if odd == b"*" and args[0] == b"XADD" else b""
                    cases.append((COMPARED.get(args[0] + clock, ""), [*args[:at], odd, *args[at + 1 :]]))
    return cases


def _requests(lines: list[bytes]) -> list[Request]:
    return [(COMPARED.get(line.split()[0], ""), line.split()) for line in lines]


def _check(pair: Any, cases: list[Request], protocol: int) -> None:
    before, after = _requests(SETUP), _requests(STATE)
    differences = []
    for case in cases:
        difference = pair.run_at_once([*before, case, *after], protocol)
        if difference is not None:
            differences.append("\n".join(difference.splitlines()[-3:]))
    assert not differences, f"{len(differences)} differ:\n" + "\n\n".join(differences)


@pytest.mark.parametrize("group", REQUESTS)
def test_odd_arguments_get_the_same_replies(pair, group):
    """A sample of them."""
    _check(pair, _cases(group)[::_SAMPLE], 2)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("group", REQUESTS)
def test_all_odd_arguments_get_the_same_replies(pair, group, protocol):
    _check(pair, _cases(group), protocol)
