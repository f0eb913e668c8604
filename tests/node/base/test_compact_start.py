"""Collections during the start."""

import subprocess
import sys

DEFINITIONS = """
import gc
from node.base.garbage_collection import compact_start

kept = []
with compact_start():
    gc.set_threshold(1)
    for count in range(20):
        def make(cls, size: int) -> int: ...
        make.__module__ = "node.made"
        gc.disable()
        kept.append([{} for _ in range(200)])  # the next dictionary needs an allocation, and so a collection
        gc.enable()
        make.__annotations__
"""


def test_a_collection_may_interrupt_the_reading_of_annotations() -> None:
    assert subprocess.run([sys.executable, "-c", DEFINITIONS], check=False).returncode == 0
