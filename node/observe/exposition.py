"""Writes Prometheus's text format directly, as the figures are collected.

prometheus_client creates an object per figure and checks every name again. With it, an idle node's page took
3.4 ms instead of 0.7 ms, and no client was served meanwhile.

Source: https://prometheus.io/docs/instrumenting/exposition_formats/
"""

from __future__ import annotations

from collections.abc import Iterable

_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


def gauge(name: str, told: str, value: object) -> str:
    """`told` is the metric's help text, one sentence."""
    return f"# HELP {name} {told}\n# TYPE {name} gauge\n{name} {value}\n"


def counter(name: str, told: str, value: object) -> str:
    return f"# HELP {name}_total {told}\n# TYPE {name}_total counter\n{name}_total {value}\n"


def gauges(name: str, told: str, samples: Iterable[tuple[str, object]]) -> str:
    """One sample for each set of `labels`."""
    return _family(name, "gauge", told, samples)


def counters(name: str, told: str, samples: Iterable[tuple[str, object]]) -> str:
    return _family(f"{name}_total", "counter", told, samples)


def _family(name: str, kind: str, told: str, samples: Iterable[tuple[str, object]]) -> str:
    lines = "".join([f"{name}{{{labels}}} {value}\n" for labels, value in samples])
    return f"# HELP {name} {told}\n# TYPE {name} {kind}\n{lines}"


def labels(**words: object) -> str:
    return ",".join([f'{name}="{str(word).translate(_ESCAPES)}"' for name, word in words.items()])
