"""Values for the tests of compression."""

import json
import random
from functools import cache
from hashlib import blake2b


@cache
def _layout(kind: str) -> bytes:
    names = random.Random(kind)
    return json.dumps({names.randbytes(20).hex(): "%d" for _ in range(20)}).encode()


def document(number: int, kind: str = "order") -> bytes:
    """About 1 KB of JSON that shrinks only with a dictionary of its kind."""
    return _layout(kind) % tuple(blake2b(b"%d" % number, digest_size=20).digest())
