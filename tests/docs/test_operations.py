"""A cluster of several machines is made and changed as docs/by-hand.md, operations.md and resizing.md say;
and one on this machine while an application works.
"""

import re
from collections.abc import Callable
from pathlib import Path

import pytest
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from applications import Application

pytestmark = pytest.mark.costly

PAGE = Path(__file__).parents[2] / "docs/by-hand.md"
MACHINES = """
exec < <(yes)  # to whatever ctl asks
ip link set lo up
for machine in 1 2 3 4 5; do
  ip address add 10.0.0.$machine/32 dev lo
  for port in $(seq 7000 $((machine <= 3 ? 7001 : 7000))); do
    mkdir $machine-$port
    printf '%s\\n' "bind 10.0.0.$machine" "bind-source-addr 10.0.0.$machine" "port $port" \
      "dir $machine-$port" | cat node.conf - >$machine-$port.conf
  done
done
python -m node forkserver ?-????.conf >log < <(yes) &
for node in ?-????; do
  until redis-cli -h 10.0.0.${node%-*} -p ${node#*-} PING 2>&1 | grep -q NOAUTH; do sleep 0.05; done
done
"""
# `status` gives a node one second.
STATUS = """
while status=$(ctl cluster status) || exit; [[ $status == *"no answer within"* ]]; do :; done
echo "$status"
"""


def directives(first: str) -> str:
    [block] = re.findall(rf"^{first} [^`]*", PAGE.read_text(), re.MULTILINE)
    return block


@pytest.mark.slow
def test_three_durable_nodes_keep_a_default_pipeline_whole(
    typed: Callable[..., str], run_typed: Callable[..., str], tmp_path: Path, private_network: list[str]
) -> None:
    configuration = directives("cluster-enabled")
    (tmp_path / "node.conf").write_text(configuration)
    client = "redis.Redis('10.0.0.2', 7379, password='SECRET', socket_timeout=60)"
    write = f'python -c "import redis; {client}.pipeline().set(1, 1).set(2, 2).execute()"'
    machines = MACHINES.replace("?-????", "[1-3]-7000")
    create = re.sub(r" \S+:7001", "", typed(PAGE, "Several machines")).replace("--replicas 1", "--replicas 2")
    script = f"{machines}{create}{write}{STATUS}"
    assert "3 voters" in run_typed(script, tmp_path, private_network)
    logs = [path.read_bytes() for path in tmp_path.glob("*/appendonlydir/*.incr.aof")]
    commands = [b" ".join(re.findall(rb"\n(MULTI|SET|EXEC)\r", log)) for log in logs]
    assert commands.count(b"MULTI SET SET EXEC") >= 2


@pytest.mark.slow
def test_every_line_for_several_machines_works_as_typed(
    typed: Callable[..., str], run_typed: Callable[..., str], tmp_path: Path, private_network: list[str]
) -> None:
    """Each machine is an address of a network of the test's own."""
    (tmp_path / "node.conf").write_text(directives("cluster-enabled"))
    script = typed(PAGE) + typed("docs/operations.md") + typed("docs/resizing.md")
    reported = run_typed(f"{MACHINES}{script}\n{STATUS}", tmp_path, private_network)
    assert "10.0.0.3:7001 is primary in place of 10.0.0.1:7000" in reported
    status = reported.rpartition("\ncluster ")[2]
    assert "redis://10.0.0.2:7379" in status
    assert "3 primaries, 3 replicas" in status
    assert "10.0.0.4:7000" in status
    assert "10.0.0.1:7000" not in status


@pytest.mark.slow
def test_a_cluster_grows_shrinks_and_is_upgraded_under_load(
    typed: Callable[..., str], run_typed: Callable[..., str], tmp_path: Path, free_run: Callable[[int], int]
) -> None:
    """By the same lines, for nodes that ctl started. An application that tries again while a node restarts
    sees no error.
    """
    first = free_run(8)
    grow = re.sub(r"10\.0\.0\.[45]:7000", "", typed("docs/resizing.md"))
    script = grow.replace("10.0.0.1:7000", str(first + 1))
    run_typed(f"ctl cluster create --base-port {first}", tmp_path)
    application = Application([first, first + 2], {"retry": Retry(ConstantBackoff(0.05), 1000)})
    try:
        with application.at_work():
            reported = run_typed(f"exec < <(yes)\n{script}\nctl cluster upgrade\n{STATUS}", tmp_path)
        status = reported.rpartition("\ncluster ")[2]
        assert status.startswith("ok")
        assert f"127.0.0.1:{first + 6}" in status
        assert f"127.0.0.1:{first + 1} " not in status
    finally:
        run_typed("ctl cluster destroy --yes", tmp_path)
