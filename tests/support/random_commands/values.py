"""Values for arguments. Each seed has its own small pools, so that requests meet what earlier ones stored.

Deterministic times keep far from the clock. A relative time is a multiple of `APART_MS` that no other request
of the seed has, so comparing two of them gives the same result on every server. An absolute one is long past,
or in `FAR_MS`.
"""

import math
import random
import struct
import time
from collections.abc import Callable, Sequence
from typing import TypeVar

T = TypeVar("T")

APART_MS = 1_000_000
FAR_MS = range(33_000_000_000_000, 33_000_000_004_000)  # in the year 3015
FUTURE_ID_MS = 4_000_000_000_000  # in the year 2096
KEYS_PER_FAMILY = 3
MAX, MIN = 2**63 - 1, -(2**63)


def pool(*values: object) -> tuple[bytes, ...]:
    return tuple(value if isinstance(value, bytes) else str(value).encode() for value in values)


NOT_INTEGERS = pool("", "x", "1.5", "01", "+1", "-0", " 1", "1 ", "1e2", MAX + 1, MIN - 1, 2**64)
EDGE_INTEGERS = pool(
    *(sign * 2**bits + step for bits in (7, 12, 15, 23, 31, 32, 53) for sign in (1, -1) for step in (-1, 0)),
    *(MAX, MAX - 1, MIN, MIN + 1, 2**62, 255, 256, 9999, 10_000),
)
FLOATS = pool(0, 1, -1, 2, 3, 10, 0.5, -2.5, 0.1, 3.25, "1e3", "1.0", "-0", "1e-5", 1.1, 100)
EDGE_FLOATS = pool(
    *("inf", "-inf", "+inf", "Infinity", "nan", "1e308", "-1e308", "1e400", "5e-324", "1e-400", "0x10", ".5"),
    *("5.", "1e", "", "x", " 1", "1 ", "1e17", "1e21", "-0.0", 2**53 + 1, 2**52, MAX, MIN, 0.1 + 0.2),
)
SHORT = pool("a", "b", "c", "d", "ab", "abc", "abd", "B", "", b"\x00", b"a\x00b", b"\xfd\xff\r\n", "a b", "é")
SIZES = (2, 7, 8, 9, 20, 31, 32, 43, 44, 45, 63, 64, 65)
LONG_SIZES = (
    126,
    127,
    128,
    254,
    255,
    256,
    300,
    301,
    1000,
    4090,
    4096,
    8180,
    8192,
    9000,
    9000,
    16_384,
    70_000,
)
BURSTS = (5, 17, 17, 40, 40, 127, 128, 129, 300, 511, 512, 513, 2500)
LOCATIONS = ((13.4, 52.5), (0.0, 0.0), (179.9, 10.0), (-179.9, -84.9), (-70.0, 85.0))


class Values:
    """The random choices of one seed. `family` is the type of key that the request being built works on."""

    def __init__(self, seed: int, prefix: bytes, deterministic: bool) -> None:
        self.rng = rng = random.Random(seed)
        self.random = rng.random
        self.prefix = prefix
        self.deterministic = deterministic
        self.family = b"string"
        self.families = [self.family]
        self.may_block = False  # whether a timeout may be long: blocking commands do not wait in MULTI
        self.burst = 0  # how often the request's next repeatable argument is repeated; 0: a few times
        self.count = 1  # what the request's `numkeys` or the like announced
        self.first_client_id = 1
        self.edginess = rng.choice((0.01, 0.05, 0.15))
        self._elements = self._pool_of_elements()
        self._numbered = rng.choice((b"%d", b"%d", b"m%d", b"member:%030d"))
        self._next_in_burst = 0
        self._same_scores = rng.random() < 0.25
        self._times = rng.sample(range(10, 100_000), 2000)
        self._times_used = 0
        self.ids_in_future = rng.random() < 0.4
        self._first_id_ms = self._last_id_ms = FUTURE_ID_MS if self.ids_in_future else 1
        self._location = rng.choice(LOCATIONS)
        self._spread = rng.choice((0.5, 5, 60))
        self._dimensions = rng.choice((1, 3, 3, 17, 70))
        self.projection = [b"REDUCE", b"2"] if self._dimensions > 2 and rng.random() < 0.2 else []
        self.vector_options = [rng.choice((b"Q8", b"BIN", b"NOQUANT")), b"M", rng.choice((b"4", b"16"))]

    def _pool_of_elements(self) -> list[bytes]:
        rng = self.rng
        kinds: list[Callable[[], bytes]] = [
            lambda: b"%d" % rng.randrange(-3, 12),
            lambda: rng.choice(EDGE_INTEGERS),
            lambda: rng.choice(SHORT),
            lambda: rng.choice(rng.choice((FLOATS, FLOATS, EDGE_FLOATS, NOT_INTEGERS))),
            lambda: self._text(rng.choice(SIZES)),
            lambda: self._text(rng.choice(LONG_SIZES)),
        ]
        weights = rng.choice(((3, 1, 0, 0, 0, 0), (2, 1, 3, 1, 0, 0), (2, 1, 3, 1, 3, 0), (2, 1, 3, 1, 2, 2)))
        return [make() for make in rng.choices(kinds, weights, k=rng.choice((5, 12, 40)))]

    def _text(self, size: int) -> bytes:
        return self.rng.randbytes(size) if self.random() < 0.3 else self.pick((b"x", b"y")) * size

    def pick(self, choices: Sequence[T]) -> T:
        return choices[int(self.random() * len(choices))]

    def below(self, end: int) -> int:
        return int(self.random() * end)

    def is_edge(self) -> bool:
        return self.random() < self.edginess

    # --- keys and elements ---

    def key(self) -> bytes:
        """Sometimes a key of another type. Geo keys stay apart: other scores would give equal distances."""
        if self.random() > 0.03 or self.family == b"geo":
            return self.key_of(self.family)
        family = self.pick(self.families)
        return self.key_of(family) if self.random() < 0.9 and family != b"geo" else self.prefix

    def key_of(self, family: bytes) -> bytes:
        """The first key of a family is used most, so that it grows."""
        return b"%b%b:%d" % (self.prefix, family, self.random() ** 3 * KEYS_PER_FAMILY)

    def element(self) -> bytes:
        if self._next_in_burst:
            self._next_in_burst += 1
            return self._numbered % self._next_in_burst
        if self.random() < 0.15:
            return self._numbered % (self.random() ** 3 * 600)
        return self._elements[int(self.random() * len(self._elements))]

    def start_burst(self, size: int) -> None:
        """With a size, the next request gets that many distinct elements; 0 ends that."""
        self.burst = size
        self._next_in_burst = self.pick((1, 1, 100, 500, 2000)) if size else 0

    # --- numbers ---

    def _edge_integer(self) -> bytes:
        return self.pick(EDGE_INTEGERS if self.random() < 0.7 else NOT_INTEGERS)

    def integer(self) -> bytes:
        return self._edge_integer() if self.is_edge() else b"%d" % (self.below(25) - 10)

    def index(self) -> bytes:
        if self.is_edge():
            return self._edge_integer()
        reach = self.pick((2, 2, 2, 5, 5, 5, 20, 20, 150, 700, 3000))
        return b"%d" % (self.below(2 * reach) - reach)

    def amount(self) -> bytes:
        return self._edge_integer() if self.is_edge() else self.pick(_AMOUNTS)

    def bounded_amount(self) -> bytes:
        """For a count that decides the size of the reply, whatever the key holds."""
        return self.pick((*NOT_INTEGERS, b"%d" % MIN)) if self.is_edge() else self.pick(_BOUNDED_AMOUNTS)

    def offset(self) -> bytes:
        """For a write that extends a string: small, or beyond the largest string."""
        if self.is_edge():
            return self.pick(_EDGE_OFFSETS)
        return b"%d" % self.below(self.pick((8, 50, 50, 300, 3000)))

    def array_index(self) -> bytes:
        if self._next_in_burst:
            return b"%d" % self.below(self.pick((600, 9000)))
        if self.is_edge():
            return self.pick(_EDGE_ARRAY_INDEXES)
        return b"%d" % (self.pick((0, 0, 0, 0, 0, 0, 0, 245, 500, 4085)) + self.below(24))

    def double(self) -> bytes:
        if not self.is_edge():
            return self.pick(FLOATS)
        if self.random() < 0.7:
            return self.pick(EDGE_FLOATS)
        return b"%r" % ((self.random() - 0.5) * 10.0 ** (self.below(50) - 25))

    def score(self) -> bytes:
        if self._same_scores:
            return b"0"
        return b"%d" % self.below(50) if self._next_in_burst else self.double()

    def score_bound(self) -> bytes:
        if self.random() < 0.3:
            return self.pick((b"-inf", b"+inf"))
        return self.pick((b"", b"", b"(")) + self.double()

    def lex_bound(self) -> bytes:
        if self.random() < 0.3:
            return self.pick((b"-", b"+"))
        return (b"" if self.is_edge() else self.pick((b"[", b"("))) + self.element()

    def client_id(self) -> bytes:
        return self._edge_integer() if self.is_edge() else b"%d" % (self.first_client_id + self.below(6))

    # --- times ---

    def _unique_ms(self) -> int:
        self._times_used += 1
        return self._times[self._times_used % len(self._times)] * APART_MS

    def _ttl(self, unit_ms: int) -> bytes:
        if self.is_edge():
            return self.pick(_EDGE_TIMES)
        if not self.deterministic and self.random() < 0.6:
            return b"%d" % max(self.pick((1, 1, 2, 5, 20, 100)) // unit_ms, 1)
        return b"%d" % (self._unique_ms() // unit_ms)

    def ttl_s(self) -> bytes:
        return self._ttl(1000)

    def ttl_ms(self) -> bytes:
        return self._ttl(1)

    def _unix_time(self, unit_ms: int) -> bytes:
        if self.is_edge():
            return self.pick((*_EDGE_TIMES, b"1", b"1000", b"%d" % (2**48 // unit_ms + 1)))
        if not self.deterministic and self.random() < 0.3:
            return b"%d" % ((time.time() * 1000 + self.below(300)) // unit_ms)
        return b"%d" % ((FAR_MS.start + self.pick((0, 1, 499, 500, 1000, 2000, 3999))) // unit_ms)

    def unix_time_s(self) -> bytes:
        return self._unix_time(1000)

    def unix_time_ms(self) -> bytes:
        return self._unix_time(1)

    def timeout_s(self) -> bytes:
        if self.is_edge():
            return self.pick(pool(-1, "x", "", "nan", "inf", "1e100"))
        return self.pick((b"0", b"1", b"0.5")) if self.may_block else b"0.001"

    def timeout_ms(self) -> bytes:
        if self.is_edge():
            return self.pick(pool(-1, "x", "", 0.5, MAX))
        return self.pick((b"0", b"1000")) if self.may_block else b"1"

    def idle_ms(self) -> bytes:
        return self.pick(pool(0, -1, "x", MAX)) if self.is_edge() else b"%d" % self._unique_ms()

    def min_idle_ms(self) -> bytes:
        return b"0" if self.random() < 0.7 else self.positive_min_idle_ms()

    def positive_min_idle_ms(self) -> bytes:
        if self.is_edge():
            return self.pick(pool("x", "", MAX))
        if not self.deterministic and self.random() < 0.7:
            return b"%d" % self.below(3)
        return b"%d" % (self.pick((0, 0, 50_000)) * APART_MS + APART_MS // 2)

    # --- streams ---

    def new_id(self) -> bytes:
        if self.random() < self.edginess / 10:
            return self.pick(_EDGE_IDS)
        if self.random() < 0.3:
            return b"%d-*" % self._last_id_ms
        self._last_id_ms += 1
        return self.pick((b"%d-*", b"%d", b"%d-0", b"%d-1")) % self._last_id_ms

    def future_id(self) -> bytes:
        """Once a stream has this ID or a later one, the IDs that it generates do not depend on the clock."""
        return b"%d-*" % max(self._last_id_ms, FUTURE_ID_MS)

    def id(self) -> bytes:
        if self.is_edge():
            return self.pick(_EDGE_IDS)
        ms = self._last_id_ms + 1 - int(self.random() ** 2 * (self._last_id_ms - self._first_id_ms + 3))
        return self.pick((b"%d-0", b"%d-0", b"%d", b"%d-1")) % max(ms, 0)

    def id_bound(self, open_end: bytes) -> bytes:
        return open_end if self.random() < 0.5 else self.pick((b"", b"", b"(")) + self.id()

    # --- locations and vectors ---

    def _coordinate(self, center: float, limit: float) -> bytes:
        if self.random() < self.edginess / 5 and not self._next_in_burst:
            return self.pick(pool(limit, -limit, limit + 0.001, 0, "x", "nan", "inf", ""))
        degrees = center + (self.random() - 0.5) * self._spread
        return b"%.6f" % (degrees if abs(degrees) < limit else math.copysign(2 * limit, degrees) - degrees)

    def longitude(self) -> bytes:
        return self._coordinate(self._location[0], 180)

    def latitude(self) -> bytes:
        return self._coordinate(self._location[1], 85.05112878)

    def distance(self) -> bytes:
        if self.is_edge():
            return self.pick(pool(0, -1, "x", "inf", "1e9", 20_000))
        return b"%.3f" % (self.random() * self._spread * self.pick((100, 100_000)))

    def vector(self, is_binary: bool) -> list[bytes]:
        """What follows FP32 or VALUES."""
        size = self._dimensions + (self.random() < self.edginess / 3)
        numbers = [(self.below(2000) - 1000) / 64 for _ in range(size)]
        if is_binary:
            return [struct.pack(f"<{size}f", *numbers)]
        return [b"%d" % size, *[b"%r" % number for number in numbers]]


Source = Callable[[Values], bytes]


def one_of(*usual: object, edges: tuple[object, ...] = ()) -> Source:
    common, rare = pool(*usual), pool(*edges or usual)
    return lambda values: values.pick(rare if values.is_edge() else common)


def either(*sources: Source) -> Source:
    return lambda values: values.pick(sources)(values)


_AMOUNTS = pool(0, 1, 1, 1, 2, 2, 3, 5, 10, 100, 1000, -1)
_BOUNDED_AMOUNTS = pool(0, 1, 2, 3, 10, 200, 1000, -1, -2, -5, -40)
_EDGE_OFFSETS = (*pool(-1, 8191, 8192, 65_535, 70_000, 2**32, 2**40, MAX, MIN), *NOT_INTEGERS)
_EDGE_TIMES = (*pool(0, 0, -1, -5, MAX, MIN), *NOT_INTEGERS)
_EDGE_ARRAY_INDEXES = pool(
    *(65_535, 65_536, 2**23, 2**32 - 1, 2**32, MAX, MAX + 1, 2**64 - 3, 2**64 - 2, 2**64 - 1, 2**64),
    *(-1, "", "x", "01", "1.0"),
)
_EDGE_IDS = pool(
    *(0, "0-0", "0-1", "0-*", "-", "+", "$", ">", "", "x", "1-", "-1", "1-x", "1-1-1", "(", 2**64),
    *(f"5-{2**64 - 1}", f"{2**64 - 1}-{2**64 - 2}", f"{2**64 - 1}-{2**64 - 1}", f"1-{2**64}"),
)
