"""Writes Prometheus's text format directly, as the figures are collected.

prometheus_client creates an object per figure and checks every name again. With it, an idle node's page took
3.4 ms instead of 0.7 ms, and no client was served meanwhile.

Source: https://prometheus.io/docs/instrumenting/exposition_formats/
"""

from collections.abc import Iterable

_ESCAPES = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


def gauge(name: str, help_text: str, value: object) -> str:
    """Formats a gauge; `help_text` is one sentence."""
    return f"# HELP {name} {help_text}\n# TYPE {name} gauge\n{name} {value}\n"


def counter(name: str, help_text: str, value: object) -> str:
    return f"# HELP {name}_total {help_text}\n# TYPE {name}_total counter\n{name}_total {value}\n"


def gauges(name: str, help_text: str, samples: Iterable[tuple[str, object]]) -> str:
    """One sample for each set of `labels`."""
    return _family(name, "gauge", help_text, samples)


def counters(name: str, help_text: str, samples: Iterable[tuple[str, object]]) -> str:
    return _family(f"{name}_total", "counter", help_text, samples)


def _family(name: str, kind: str, help_text: str, samples: Iterable[tuple[str, object]]) -> str:
    lines = "".join([f"{name}{{{labels}}} {value}\n" for labels, value in samples])
    return f"# HELP {name} {help_text}\n# TYPE {name} {kind}\n{lines}"


def labels(**words: object) -> str:
    return ",".join([f'{name}="{str(word).translate(_ESCAPES)}"' for name, word in words.items()])
