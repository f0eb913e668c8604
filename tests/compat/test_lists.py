"""The group list beside Redis 8.8: every option, and every error."""

import re

import pytest

PUSH = """
LPUSH l a
LPUSH l b c
RPUSH l d e
LRANGE l 0 -1
LLEN l
LPUSHX l f g
RPUSHX l h
LPUSHX missing a
RPUSHX missing a b
EXISTS missing
LRANGE l 0 -1
LPUSH l '' '\\x00\\xff\\xfe\\xfd' 12 -5
LRANGE l 0 -1
TYPE l
SET s x
LPUSH s a
RPUSH s a
LPUSHX s a
LLEN s
LLEN missing
LPUSH l
RPUSH l
LPUSHX l
LLEN
LLEN a b
RPUSH l 1 EX
LRANGE l -2 -1
SET gone v PXAT 1
RPUSH gone a
TTL gone
"""

POP = """
RPUSH l a b c d e f g h
LPOP l
RPOP l
LPOP l 2
RPOP l 2
LPOP l 0
RPOP l 0
LPOP l 100
EXISTS l
LPOP l
RPOP l
LPOP l 1
LPOP l 0
RPOP l 0
RPUSH l a
LPOP l -1
LPOP l x
LPOP l 9223372036854775808
LPOP l 9223372036854775807
RPUSH l a b
RPOP l 2
SET s x
LPOP s
RPOP s 1
RPOP s 0
RPOP s -1
LPOP s 1 2
LPOP
RPOP
LPOP l 1 2
RPOP l 1 2
"""

RANGE = """
RPUSH l a b c d e
LRANGE l 0 0
LRANGE l 1 2
LRANGE l -3 -2
LRANGE l -100 1
LRANGE l 3 100
LRANGE l 5 10
LRANGE l 3 1
LRANGE l -1 -3
LRANGE l 0 -100
LRANGE l -9223372036854775808 9223372036854775807
LRANGE l 0 9223372036854775808
LRANGE l x 1
LRANGE l 1 x
LRANGE missing 0 -1
LRANGE missing x 0
LRANGE l 0
LINDEX l 0
LINDEX l 4
LINDEX l 5
LINDEX l -1
LINDEX l -5
LINDEX l -6
LINDEX l 9223372036854775807
LINDEX l -9223372036854775808
LINDEX l x
LINDEX missing 0
LINDEX missing x
LINDEX l
SET s x
LRANGE s 0 -1
LRANGE s x -1
LINDEX s 0
LINDEX s x
"""

CHANGE = """
RPUSH l a b c d e
LSET l 0 A
LSET l -1 E
LSET l 2 ''
LRANGE l 0 -1
LSET l 5 x
LSET l -6 x
LSET l x y
LSET missing 0 x
LSET missing x x
LSET l 0
LINSERT l BEFORE b x
LINSERT l after b y
LINSERT l AFTER E z
LINSERT l before A 0
LRANGE l 0 -1
LINSERT l BEFORE nothing x
LINSERT missing BEFORE a b
LINSERT missing sideways a b
LINSERT l sideways a b
LINSERT l BEFORE a
SET s x
LSET s 0 x
LSET s x x
LINSERT s BEFORE a b
LINSERT s sideways a b
DEL l
RPUSH l a b a c a d a
LREM l 1 a
LRANGE l 0 -1
LREM l -1 a
LRANGE l 0 -1
LREM l -5 a
LREM l 0 nothing
LREM missing 0 a
LREM l x a
LREM missing x a
LREM s 0 x
LREM s x x
LREM l 0
LREM l 0 b
LREM l 9223372036854775807 c
LREM l 0 d
EXISTS l
RPUSH l a b c d e f
LTRIM l 1 -2
LRANGE l 0 -1
LTRIM l 0 -1
LTRIM l 1 1
LRANGE l 0 -1
LTRIM l -100 100
LTRIM l 5 10
EXISTS l
RPUSH l a
LTRIM l 1 0
EXISTS l
LTRIM l 0 -1
LTRIM l x 0
LTRIM l 0 x
LTRIM missing 0 x
LTRIM s 0 -1
LTRIM s 0 x
LTRIM l 0
"""

POSITIONS = """
RPUSH l a b c 1 2 3 c c
LPOS l c
LPOS l c RANK 2
LPOS l c RANK -1
LPOS l c RANK -2
LPOS l c RANK 4
LPOS l c COUNT 2
LPOS l c COUNT 0
LPOS l c COUNT 100
LPOS l c RANK -1 COUNT 2
LPOS l c RANK -2 COUNT 0
LPOS l c COUNT 0 MAXLEN 3
LPOS l c COUNT 0 MAXLEN 2
LPOS l c MAXLEN 2
LPOS l c MAXLEN 3
LPOS l c RANK -1 MAXLEN 1
LPOS l a RANK -1 MAXLEN 7
LPOS l a RANK -1 MAXLEN 8
LPOS l c COUNT 0 RANK 2 MAXLEN 7
LPOS l c maxlen 0 count 1 rank 1
LPOS l 1
LPOS l nothing
LPOS l nothing COUNT 0
LPOS missing c
LPOS missing c COUNT 1
LPOS l c RANK 0
LPOS l c RANK x
LPOS l c RANK 9223372036854775807
LPOS l c RANK -9223372036854775807
LPOS l c RANK -9223372036854775808
LPOS l c RANK 9223372036854775808
LPOS l c COUNT -1
LPOS l c COUNT x
LPOS l c MAXLEN -1
LPOS l c MAXLEN x
LPOS l c RANK
LPOS l c COUNT
LPOS l c nonsense
LPOS l c nonsense 1
LPOS l c COUNT 1 COUNT 2
SET s x
LPOS s c
LPOS s c RANK 0
LPOS l
"""

MOVE = """
RPUSH a 1 2 3
LMOVE a b LEFT RIGHT
LMOVE a b RIGHT LEFT
LMOVE a a LEFT RIGHT
LRANGE a 0 -1
LRANGE b 0 -1
LMOVE b b left right
LMOVE b b RIGHT RIGHT
LRANGE b 0 -1
LMOVE a b LEFT LEFT
EXISTS a
LRANGE b 0 -1
LMOVE missing b LEFT LEFT
LMOVE missing missing LEFT LEFT
RPOPLPUSH b a
RPOPLPUSH b b
RPOPLPUSH missing b
LRANGE a 0 -1
LRANGE b 0 -1
SET s x
LMOVE s a LEFT LEFT
LMOVE a s LEFT LEFT
LMOVE missing s LEFT LEFT
RPOPLPUSH s a
RPOPLPUSH a s
LRANGE a 0 -1
LMOVE a b LEFT UP
LMOVE a b UP LEFT
LMOVE missing b UP LEFT
LMOVE s b LEFT UP
LMOVE a b LEFT
LMOVE a b LEFT LEFT LEFT
RPOPLPUSH a
EXPIRE b 100
LMOVE a b LEFT LEFT
~ TTL b
"""

MPOP = """
RPUSH a 1 2 3
RPUSH b 4 5 6
LMPOP 1 a LEFT
LMPOP 2 missing b RIGHT COUNT 2
LMPOP 2 a b left count 100
LMPOP 2 a b RIGHT COUNT 1
LMPOP 2 a b RIGHT COUNT 1
LMPOP 1 a LEFT COUNT 0
LMPOP 1 a LEFT COUNT -1
LMPOP 1 a LEFT COUNT x
LMPOP 1 a LEFT COUNT
LMPOP 1 a LEFT COUNT 1 COUNT 2
LMPOP 1 a LEFT COUNT 1 x
LMPOP 1 a LEFT COUNT 0 x
LMPOP 1 a LEFT nonsense
LMPOP 1 a LEFT nonsense 1
LMPOP 1 a UP
LMPOP 0 a LEFT
LMPOP -1 a LEFT
LMPOP x a LEFT
LMPOP 2 a LEFT
LMPOP 3 a LEFT
LMPOP 9223372036854775807 a LEFT
LMPOP 9223372036854775808 a LEFT
LMPOP 1 a
LMPOP 1
SET s x
LMPOP 1 s LEFT
LMPOP 2 a s LEFT
RPUSH a 1
LMPOP 2 a s LEFT
RPUSH a 1
LMPOP 2 s a LEFT
LMPOP 2 s a UP
"""

ENCODINGS = "\n".join(
    [
        "RPUSH l a",
        "OBJECT ENCODING l",
        "RPUSH l " + "x" * 8180,
        "OBJECT ENCODING l",
        "RPUSH l " + "x" * 20,
        "OBJECT ENCODING l",
        "RPOP l",
        "OBJECT ENCODING l",
        "RPOP l",
        "OBJECT ENCODING l",
        "DEL l",
        "RPUSH l " + " ".join(map(str, range(2000))),
        "OBJECT ENCODING l",
        "RPUSH l " + "y" * 5000,
        "OBJECT ENCODING l",
        "LRANGE l 0 -1",
        "LINDEX l 1000",
        "LPOP l 1500",
        "RPOP l 10",
        "LRANGE l 0 -1",
    ]
)

SCRIPTS = {
    "push": PUSH,
    "pop": POP,
    "range": RANGE,
    "change": CHANGE,
    "positions": POSITIONS,
    "move": MOVE,
    "mpop": MPOP,
    "encodings": ENCODINGS,
}


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("name", SCRIPTS)
def test_replies_are_those_of_redis_server(run_script, name, protocol):
    run_script(SCRIPTS[name], protocol)


@pytest.mark.parametrize(
    ("limit", "steps"),
    [
        (5, "RPUSH l x300 a | LSET l 1 x8180 | LSET l 0 x32 | RPUSH l a | RPOP l"),
        (5, "RPUSH l x300 x8180 | LSET l 0 x32"),
        (5, "RPUSH l a b | LSET l 0 x8180 | LSET l 1 x8180 | LSET l 0 x8192 | LSET l 0 x8193"),
        (5, "RPUSH l x8180 | LSET l 0 x8192 | LSET l 0 x8193 | LSET l 0 x8192"),
        (5, "RPUSH l a b c | LSET l 0 x8180 | RPOP l | RPOP l"),
        (5, "RPUSH l x300 b c | LSET l 1 x8180 | LREM l 0 c | LINSERT l AFTER b c | LTRIM l 0 -1"),
        (5, "RPUSH l a b c d e f | LSET l 0 x8180 | LSET l 1 x300 | LTRIM l 0 1"),
        (5, "RPUSH l a x8180 | LINSERT l BEFORE a b | LPOP l"),
        (5, "RPUSH l a | RPUSH l x8180 | RPUSH l b | LMOVE l other RIGHT LEFT"),
        (5, "RPUSH l a x8192 | LPOP l"),
        (5, "RPUSH l x8186 | LTRIM l 0 -1 | RPOPLPUSH l l"),
        (5, "RPUSH l a x8193 | LPOP l"),
        (5, "RPUSH l x5000 x5000 a | RPOP l | RPOP l"),
        (5, "RPUSH l a b c d e | LSET l 0 a | LPOP l | LPOP l | LPOP l"),
        (-2, "RPUSH l x300 a | LSET l 1 x8180 | LSET l 0 x32 | LSET l 1 a"),
    ],
)
def test_a_single_node_converts_back_at_any_size_under_a_count_limit(run_script, limit, steps):
    """`x300` stands for a string of 300 bytes."""
    steps = re.sub(r"x(\d+)", lambda found: "x" * int(found[1]), steps)
    script = "".join(f"{step}\nOBJECT ENCODING l\n" for step in steps.split(" | "))
    try:
        run_script(f"CONFIG SET list-max-listpack-size {limit}\n{script}", 2)
    finally:
        run_script("CONFIG SET list-max-listpack-size -2", 2)
