"""What pages say to type."""

import os
import re
import subprocess
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from programs import program

ROOT = Path(__file__).parents[2]
DEADLINE_S = 600.0  # a machine may be shared by many
BLOCK = re.compile(r"^```(sh|python)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


@pytest.fixture(scope="session")
def typed() -> Callable[..., str]:
    """The lines of a page, or of one section of it, as one script for bash. Blocks that say neither `sh` nor
    `python` are not for this machine.
    """

    def lines_of(page: str, heading: str = "") -> str:
        text = (ROOT / page).read_text()
        if heading:
            text = text.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
        found = BLOCK.findall(text)
        assert found, f"{page} has no lines to type under {heading!r}"
        return "\n".join(
            block if language == "sh" else f"python - <<'END'\n{block}END" for language, block in found
        )

    return lines_of


@pytest.fixture(scope="session")
def run_typed() -> Callable[..., str]:
    """Runs a script as a user would, with this environment's commands on the path, and gives what it printed.
    `network` is what the fixture `private_network` gives. Any line that fails, fails the test.
    """

    def run(script: str, directory: Path, network: Sequence[str] = (), **environment: str) -> str:
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        ended = subprocess.run(
            [*network, program("bash"), "-euo", "pipefail", "-c", script],
            cwd=directory, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            env={**os.environ, "PATH": path, **environment}, text=True, timeout=DEADLINE_S, check=False,
        )  # fmt: skip
        assert ended.returncode == 0, ended.stdout
        return ended.stdout

    return run
