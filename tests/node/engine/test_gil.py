"""Handlers run without the GIL. The compiler checks a `nogil` function, unless it takes the GIL itself."""

import re
from pathlib import Path

ENGINE = Path(__file__).parents[3] / "node" / "engine"


def test_the_engine_never_takes_the_gil() -> None:
    sources = [path for pattern in ("*.pyx", "*.pxd", "*.h") for path in ENGINE.rglob(pattern)]
    assert sources
    takers = [
        f"{path.relative_to(ENGINE)}:{number}"
        for path in sorted(sources)
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if re.search(r"\bwith\s+gil\b|PyGILState_Ensure", line)
    ]
    assert takers == []
