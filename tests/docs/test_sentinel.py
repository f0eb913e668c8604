"""docs/sentinel.md: the data of a server that sentinels watch move into a cluster as the page says."""

from collections.abc import Callable
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

SERVER = """
exec < <(yes)  # to whatever ctl asks
ip link set lo up
ctl sentinel create
redis-cli -p 6379 SET greeting hello
"""
AFTERWARDS = """
redis-cli -c -p 7000 GET greeting
redis-cli -p 6379 SET greeting late
ctl cluster import 127.0.0.1:6379 --reopen
redis-cli -p 6379 SET greeting again
"""


def test_every_line_from_sentinels_to_a_cluster_works_as_typed(
    typed: Callable[..., str], run_typed: Callable[..., str], tmp_path: Path, private_network: list[str]
) -> None:
    script = typed("docs/sentinel.md", "From sentinels to a cluster")
    reported = run_typed(f"{SERVER}{script}{AFTERWARDS}", tmp_path, private_network)
    assert "Send clients to the cluster: 127.0.0.1:6379 refuses writes from now on" in reported
    after = reported.partition("\nhello\n")[2]
    assert after.startswith("NOREPLICAS")
    assert after.endswith("127.0.0.1:6379 accepts writes again\nOK\n")
