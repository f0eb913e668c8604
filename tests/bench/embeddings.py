"""Vectors like those that models make of texts, out of a seed, and which of them are nearest.

Texts have topics: a few thousand groups, some of them large. What tells texts apart, within a group too, are
some dozens of directions, each of less weight than the one before; a little noise is in all dimensions.
Near vectors have a cosine of 0.6 to 0.9 then, and others one around 0, as those of all-MiniLM-L6-v2 have.
"""

from dataclasses import dataclass

try:
    import numpy as np
except ImportError:
    raise SystemExit("bench: numpy is not installed (pip install numpy)") from None

TOPICS = 3000
DIRECTIONS = 96
WITHIN = 0.75  # how far a text is from the middle of its topic, which is 1 from that of all
NOISE = 0.25
NEAREST = 10


@dataclass
class Embeddings:
    """Rows of `vectors` are what is stored, and those of `queries` what is asked for."""

    vectors: np.ndarray
    queries: np.ndarray

    def nearest(self, chosen: np.ndarray | None = None) -> list[set[int]]:
        """Of each query the rows of the vectors nearest to it, among those that are chosen."""
        similar = _unit(self.queries) @ _unit(self.vectors).T
        if chosen is not None:
            similar[:, ~chosen] = -2
        return [set(row.tolist()) for row in np.argpartition(-similar, NEAREST)[:, :NEAREST]]


def _unit(rows: np.ndarray) -> np.ndarray:
    return rows / np.linalg.norm(rows, axis=1, keepdims=True)


def make(count: int, dimensions: int, queries: int, seed: int = 1) -> Embeddings:
    rng = np.random.default_rng(seed)
    weights = np.arange(1, DIRECTIONS + 1) ** -0.5
    weights /= np.linalg.norm(weights)
    directions = np.linalg.qr(rng.standard_normal((dimensions, min(DIRECTIONS, dimensions))))[0].T
    weights = weights[: len(directions)]
    middles = rng.standard_normal((TOPICS, len(weights))) * weights
    shares = 1 / np.arange(1, TOPICS + 1) ** 0.5
    topics = rng.choice(TOPICS, count + queries, p=shares / shares.sum())
    inner = middles[topics] + WITHIN * weights * rng.standard_normal((count + queries, len(weights)))
    noise = rng.standard_normal((count + queries, dimensions)) * (NOISE / dimensions**0.5)
    rows = (inner @ directions + noise).astype(np.float32)
    return Embeddings(rows[:count], rows[count:])
