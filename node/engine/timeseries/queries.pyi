from collections.abc import Sequence
from enum import IntEnum
from typing import Any

class Shape(IntEnum):
    NAME = 0
    LAST_SAMPLE = 1
    ROWS = 2
    SAMPLES = 3

def find_series(client: Any, query: Any, shape: Shape) -> list[Sequence[Any]]: ...
def reduced(client: Any, query: Any, samples: bytes) -> bytes: ...
