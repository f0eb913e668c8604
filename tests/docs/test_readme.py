"""README.md is run as it is typed: a stranger copies its lines, and each must work."""

import os
import re
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

pytestmark = pytest.mark.costly

ROOT = Path(__file__).parents[2]
# As AirPlay does on a Mac. The listener ends with the shell, which holds its standard input.
TAKE_PORT_7000 = """
coproc python -c 'import socket, sys
with socket.create_server(("", 7000)): print(flush=True); sys.stdin.read()'
read -ru "${COPROC[0]}"
"""


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """A folder in which `make up` finds Shoal installed: there is no index to install it from in there."""
    for name in ("Makefile", "pyproject.toml", "constraints.txt", "setup.py"):
        shutil.copy(ROOT / name, tmp_path)
        os.utime(tmp_path / name, (0, 0))
    (tmp_path / ".venv").symlink_to(Path(sys.prefix))
    return tmp_path


@pytest.mark.guarantee
@pytest.mark.parametrize(
    ("before", "owner"),
    [("", 7002), pytest.param(TAKE_PORT_7000, 7008, marks=pytest.mark.slow)],
    ids=["free", "7000 taken"],
)
def test_every_line_works_as_typed(
    typed: Callable[..., str],
    run_typed: Callable[..., str],
    clone: Path,
    private_network: list[str],
    before: str,
    owner: int,
) -> None:
    """README names ports, so the session has a network of its own. Tests are not run by a test, only looked
    up.
    """
    script = f"ip link set lo up\n{before}\n{typed('README.md')}"
    assert script.count("make test ") == 1
    assert "redis-cli" not in script
    script = script.replace("make test ", "make --dry-run test ")
    reported = run_typed(script, clone, private_network)
    assert re.search(rf"owned by 127\.0\.0\.1:{owner}\b", reported)
    assert re.search(r"^hello$", reported, re.MULTILINE)
    assert re.search(rf"^127\.0\.0\.1:{owner} .* failed: ", reported, re.MULTILINE)
    assert "b'hello from Python'" in reported


@pytest.mark.slow
def test_make_leaves_the_cluster_in_shoal_dir_alone(
    run_typed: Callable[..., str], clone: Path, private_network: list[str]
) -> None:
    script = """
        ip link set lo up
        make up NODES=2
        export SHOAL_DIR=other
        ctl cluster create --nodes 1 --replicas 0
        make down
        test ! -e data/shoal/cluster.json
        make up NODES=2
        make down
        ctl cluster destroy --yes
    """
    run_typed(script, clone, private_network)
