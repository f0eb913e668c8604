"""The example of docs/testing.md, as it stands there."""

from collections.abc import Callable
from pathlib import Path

import pytest

pytestmark = pytest.mark.costly


def test_the_example_runs(typed: Callable[..., str], run_typed: Callable[..., str], tmp_path: Path) -> None:
    run_typed(typed("docs/testing.md"), tmp_path)
