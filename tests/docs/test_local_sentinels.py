"""The local session in docs/sentinel.md is run as it is typed, on ports of the test's own."""

import re
from collections.abc import Callable
from pathlib import Path

import pytest

pytestmark = pytest.mark.costly

SERVERS, SENTINELS = "6379", "26379"
REPLACED = (
    f"for port in $(seq {SENTINELS} $(({SENTINELS} + 2))); do "
    "until ctl shell --addr $port SENTINEL REPLICAS mymaster | grep s_down; do sleep 0.1; done; done"
)


@pytest.mark.slow
def test_every_line_works_as_typed(
    typed: Callable[..., str],
    run_typed: Callable[..., str],
    tmp_path: Path,
    free_port: Callable[[], int],
) -> None:
    """The failover is awaited at every sentinel, instead of the second that it usually needs."""
    script = typed("docs/sentinel.md", "On one machine")
    for line, run in (("sleep 1 ", f"{REPLACED} "), ("ctl sentinel create ", "ctl sentinel create $PORTS ")):
        assert script.count(line) == 1
        script = script.replace(line, run)
    servers, sentinels = free_port(), free_port()  # each begins a run of four
    script = re.sub(rf"\b{SERVERS}\b", str(servers), script.replace(SENTINELS, str(sentinels)))
    script = f"trap 'ctl sentinel destroy --yes' EXIT\n{script}"  # whichever line fails
    reported = run_typed(script, tmp_path, PORTS=f"--base-port {servers} --sentinel-port {sentinels}")
    assert re.search(rf"^127\.0\.0\.1\n{servers}$", reported, re.MULTILINE)
    assert re.search(rf"^127\.0\.0\.1:{servers} .* failed: ", reported, re.MULTILINE)
    assert re.search(rf"^127\.0\.0\.1:{servers} +replica .* link up ", reported, re.MULTILINE)
    assert "b'hello'" in reported
    assert not (tmp_path / "data/sentinel").exists()
