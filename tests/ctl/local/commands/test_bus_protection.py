"""Local clusters with a Redis that refuses a plain bus unless `cluster-bus-port-protected-mode` is `no`."""

import sys
from pathlib import Path
from typing import Any

import pytest

from ctl.local.execute.fitting import fit_files
from ctl.local.execute.prefork import OWN_SERVER
from small_clusters import Create, send

pytestmark = pytest.mark.costly

DIRECTIVE = "cluster-bus-port-protected-mode"


@pytest.fixture
def strict(tmp_path: Path) -> str:
    """Stands in for such a Redis, which cannot be installed: a node that has its name."""
    script = tmp_path / "strict-server"
    script.write_text(
        "#!/bin/sh\n"
        'if [ "$1" = --version ]; then exec echo "Redis server v=8.10.0"; fi\n'
        f'exec {sys.executable} -m node "$@"\n'
    )
    script.chmod(0o755)
    return str(script)


@pytest.mark.slow
def test_it_starts_and_its_files_fit_a_server_without_the_directive(
    ctl: Any, create: Create, strict: str, redis_server_path: str
) -> None:
    port = create(1, 0, f"--server={strict}")
    assert send(port, f"CONFIG GET {DIRECTIVE}") == [DIRECTIVE, "no"]
    ctl("upgrade", f"--server={redis_server_path}", "--allow-outage", "--yes")
    assert send(port, f"CONFIG GET {DIRECTIVE}") == []
    assert send(port, "GET a") == "kept"


@pytest.mark.slow
def test_shoal_keeps_only_a_waiver_that_the_operator_wrote(tmp_path: Path, strict: str) -> None:
    plain, conf = "# Written by ctl cluster create.\ncluster-enabled yes\n", tmp_path / "node.conf"
    for shoal in (OWN_SERVER, (sys.executable, "-m", "node")):
        for text in (plain, f"{plain}{DIRECTIVE} no\n"):
            conf.write_text(text)
            fit_files([conf], [strict])
            assert f"{DIRECTIVE} no" in conf.read_text()
            for _ in range(2):
                fit_files([conf], shoal)
                assert conf.read_text() == text


@pytest.mark.parametrize(
    "text",
    [f"cluster-enabled yes\n{DIRECTIVE} yes\n", "cluster-enabled yes\ntls-cluster yes\n", "port 7000\n"],
    ids=["asked for", "TLS", "no cluster"],
)
def test_protection_stays_if_it_is_wanted_or_not_in_the_way(
    tmp_path: Path, strict: str, redis_server_path: str, text: str
) -> None:
    (conf := tmp_path / "node.conf").write_text(text)
    for server in (strict, redis_server_path):
        fit_files([conf], [server])
        assert conf.read_text() == text
