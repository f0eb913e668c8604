"""How long the setups of `shoal.testing` take to start, to reset, and to be replaced after a fault."""

import time
from collections.abc import Callable
from statistics import median

from shoal.testing import Cluster, Node, Sentinels

ROUNDS = 9


def took_ms(call: Callable[[], object]) -> float:
    began_s = time.perf_counter()
    call()
    return (time.perf_counter() - began_s) * 1000


def one_round(setup: Node | Cluster | Sentinels) -> tuple[float, float, float]:
    start_ms, reset_ms = took_ms(setup.start), took_ms(setup.reset)
    (setup if isinstance(setup, Node) else setup.nodes[0]).kill()
    replace_ms = took_ms(setup.reset)
    setup.stop()
    return start_ms, reset_ms, replace_ms


if __name__ == "__main__":
    print("| | start | reset | reset after a fault |\n|---|---|---|---|")
    for kind in (Node, Cluster, Sentinels):
        columns = zip(*(one_round(kind()) for _ in range(ROUNDS)), strict=True)
        print(f"| `{kind.__name__}()` |", *(f"{median(column):.0f} ms |" for column in columns))
