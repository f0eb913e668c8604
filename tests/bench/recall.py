"""Recall and CPU of HNSW fields beside hnswlib, for each metric, with unequal lengths and with duplicates.

    python tests/bench/recall.py [--count 20000] [--dimensions 128] [--only REGEX]

Both have M 16, EF_CONSTRUCTION 200 and EF_RUNTIME 100. A result counts if it is as near as the true tenth.
Shoal's CPU is that of whole requests. hnswlib has no requests, so `search` leaves out the cost of the same
query with EF_RUNTIME 10, on both sides. Needs `pip install numpy hnswlib`.
"""

import argparse
import re
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from itertools import product
from time import process_time
from typing import Any

from bench import Server, encode
from peer import SHOAL
from side_by_side import Client

try:
    import hnswlib
    import numpy as np
except ImportError as missing:
    print(f"recall: skipped, since {missing.name} is not installed")
    raise SystemExit from None

from embeddings import NEAREST, Embeddings, make

QUERIES, BATCH = 500, 250
KINDS = ("unequal lengths", "pure noise", "a fifth identical", "a fifth zero", "20 of each")


def data_of(kind: str, count: int, dimensions: int) -> Embeddings:
    data, rng = make(count, dimensions, QUERIES), np.random.default_rng(2)
    if kind == "unequal lengths":
        data.vectors *= rng.lognormal(0, 0.5, (count, 1))
    elif kind == "pure noise":  # also of unequal lengths
        data.vectors[:] = rng.standard_normal((count, dimensions)) * rng.uniform(0.2, 3, (count, 1))
        data.queries[:] = rng.standard_normal((QUERIES, dimensions))
    elif kind == "20 of each":
        data.vectors = data.vectors[rng.integers(count // 20, size=count)]
    else:
        data.vectors[rng.random(count) < 0.2] = data.vectors[0] * (kind == "a fifth identical")
    return data


def recall_of(data: Embeddings, metric: str, found: Any) -> float:
    distances, squares = -data.queries @ data.vectors.T, (data.vectors**2).sum(axis=1)
    if metric == "L2":
        distances += squares / 2
    elif metric == "COSINE":
        distances /= np.sqrt(squares) + 1e-30
    tenth = np.partition(distances, NEAREST - 1)[:, NEAREST - 1 : NEAREST]
    return float((np.take_along_axis(distances, np.array(found, dtype=int), 1) <= tenth + 1e-5).mean())


def timed(clock: Callable[[], float], work: Callable[[], Any]) -> tuple[float, Any]:
    start_s, result = clock(), work()
    return clock() - start_s, result


def nearest(client: Client, queries: np.ndarray, effort: int) -> list[list[int]]:
    head = [
        b"FT.SEARCH",
        b"i",
        b"*=>[KNN 10 @v $q EF_RUNTIME %d]" % effort,
        b"NOCONTENT",
        b"PARAMS",
        b"2",
        b"q",
    ]
    client.send(b"".join(encode([*head, query.tobytes()]) for query in queries))
    return [list(map(int, client.reply()[1:])) for _ in queries]


def row_of(client: Client, metric: str, data: Embeddings) -> str:
    (count, dimensions), cpu_s = data.vectors.shape, client.server.cpu_s
    client.ask("FLUSHALL")
    client.ask(
        *f"FT.CREATE i SCHEMA v VECTOR HNSW 6 TYPE FLOAT32 DIM {dimensions} DISTANCE_METRIC {metric}".split()
    )
    peer = hnswlib.Index(metric.lower(), dimensions)
    peer.init_index(count, M=16, ef_construction=200)
    peer.set_num_threads(1)
    build_s, query_s = np.zeros(2), []
    for start in range(0, count, BATCH):
        rows = data.vectors[start : start + BATCH]
        requests = [encode([b"HSET", b"%d" % n, b"v", row.tobytes()]) for n, row in enumerate(rows, start)]
        build_s[0] += timed(cpu_s, partial(client.run, requests, BATCH))[0]
        build_s[1] += timed(process_time, partial(peer.add_items, rows))[0]
    nearest(client, data.queries[:10], 10)  # the first query imports modules
    for effort in (10, 100):
        peer.set_ef(effort)
        ours_s, ours = timed(cpu_s, partial(nearest, client, data.queries, effort))
        theirs_s, (theirs, _) = timed(process_time, partial(peer.knn_query, data.queries, NEAREST))
        query_s.append(np.array([ours_s, theirs_s]))
    ratios = [one / other for one, other in (build_s, query_s[1], query_s[1] - query_s[0])]
    recalls = [recall_of(data, metric, found) for found in (ours, theirs)]
    return "".join([*(f"{each:10.3f}" for each in recalls), *(f"{each:9.2f}x" for each in ratios)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--count", type=int, default=20_000)
    parser.add_argument("--dimensions", type=int, default=128)
    parser.add_argument("--only", default="", metavar="REGEX", help="rows whose names match")
    options = parser.parse_args()
    with ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="shoal-bench-"))
        server = Server("shoal", SHOAL, directory, None)
        stack.callback(server.stop)
        client = Client(server)
        print(
            " " * 28 + "".join(f"{head:>10}" for head in ("recall", "hnswlib", "build", "request", "search"))
        )
        for metric, kind in product(("IP", "L2", "COSINE"), KINDS):
            if re.search(options.only, name := f"{metric}, {kind}"):
                data = data_of(kind, options.count, options.dimensions)
                print(f"{name:28}{row_of(client, metric, data)}", flush=True)


if __name__ == "__main__":
    main()
