from enum import IntEnum
from typing import Any

class Shape(IntEnum):
    NAME = 0
    LAST_SAMPLE = 1
    ROWS = 2
    SAMPLES = 3
    LABEL_NAMES = 4
    LABEL_VALUE = 5

def find_series(
    client: Any, query: Any, shape: Shape, names: bytes, start: int
) -> tuple[list[tuple[bytes, int, bytes, bytes]], bytes, int]: ...
def reduced(client: Any, query: Any, samples: bytes, earlier: int) -> tuple[bytes, int]: ...
