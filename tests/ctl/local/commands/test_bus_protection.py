"""Local clusters with a Redis that refuses a plain bus unless `cluster-bus-port-protected-mode` is `no`."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest

from ctl.local.execute.bus_protection import fit_bus_protection
from small_clusters import Create, send

DIRECTIVE = "cluster-bus-port-protected-mode"


@pytest.fixture
def strict(tmp_path: Path) -> str:
    """Stands in for such a Redis, which cannot be installed: a node for which `yes` is the default."""
    script = tmp_path / "strict-server"
    script.write_text(
        "#!/bin/sh\n"
        f'if [ -f "$1" ] && ! grep -q "^{DIRECTIVE} " "$1"; then set -- "$@" --{DIRECTIVE} yes; fi\n'
        f'exec {sys.executable} -m node "$@"\n'
    )
    script.chmod(0o755)
    return str(script)


def test_it_starts_and_its_files_fit_a_server_without_the_directive(
    ctl: Any, create: Create, strict: str, redis_server_path: str
) -> None:
    port = create(1, 0, f"--server={strict}")
    assert send(port, f"CONFIG GET {DIRECTIVE}") == [DIRECTIVE, "no"]
    ctl("upgrade", f"--server={redis_server_path}", "--allow-outage", "--yes")
    assert send(port, f"CONFIG GET {DIRECTIVE}") == []
    assert send(port, "GET a") == "kept"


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
        fit_bus_protection([conf], [server])
        assert conf.read_text() == text
