"""What `deploy` makes before it touches a machine. tests/deploy/test_machines.py has the machines."""

from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from ctl.cli import cli
from ctl.core.execute.connect.tls import check_certificate
from ctl.errors import UsageError
from ctl.machines.commands.deploy import _repeated
from ctl.machines.execute import certificates, record
from ctl.machines.plan import AS_CACHE, Machine, Setup, node_conf
from node.config import table as directives
from node.config.file import load, parse_arguments

MACHINE = Machine("one", "192.0.2.2", (7000, 7001))


@pytest.fixture
def cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> record.DeployedCluster:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    setup = Setup(balancer="shoal.example", metrics=True, directives=("maxmemory 1gb",))
    return record.DeployedCluster("main", "secret", setup, (MACHINE,)).save()


def test_the_record_is_private_and_reads_back(cluster: record.DeployedCluster) -> None:
    assert record.load("main") == cluster
    assert cluster.directory.stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize(("is_formed", "again"), [(False, "maxmemory 1gb"), (True, AS_CACHE)])
def test_a_repeated_deploy_keeps_a_cache(
    cluster: record.DeployedCluster, is_formed: bool, again: str
) -> None:
    cache = replace(cluster, setup=Setup(directives=("maxmemory 1gb", AS_CACHE)), is_formed=is_formed)
    assert _repeated(cache, [MACHINE.ip], Setup(directives=(again,)), None) == cache
    with pytest.raises(UsageError, match="--cache cannot be given now"):
        _repeated(cluster, [MACHINE.ip], Setup(directives=(AS_CACHE,)), None)


def test_a_certificate_names_its_machine_and_the_balancer(cluster: record.DeployedCluster) -> None:
    certificates.make_authority(cluster)
    Path("node.pem").write_bytes(certificates.identity_for(cluster, MACHINE))
    for host in (MACHINE.ip, cluster.endpoint.host):
        check_certificate("node.pem", "node.pem", str(cluster.authority), host, as_client=True)
    with pytest.raises(UsageError, match="mismatch"):
        check_certificate("node.pem", "node.pem", str(cluster.authority), "192.0.2.3", as_client=True)


def test_a_node_has_no_plain_port_and_takes_the_given_directives(cluster: record.DeployedCluster) -> None:
    Path("node.conf").write_text(node_conf(cluster.setup, MACHINE, 7001, "secret"))
    config = load(parse_arguments(["node.conf"])).config
    assert (config[directives.PORT], config[directives.CLUSTER_PROXY_PORT]) == (0, 0)
    assert (config[directives.TLS_PORT], config[directives.METRICS_PORT]) == (7001, 9122)
    assert directives.MAXMEMORY.format(config[directives.MAXMEMORY]) == b"%d" % (1 << 30)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("destroy --yes", "add --cluster main"),
        ("status --cluster mian", "There is main"),
        ("status --cluster main --addr 127.0.0.1:1", "by itself"),
        ("stop 7000 --cluster main", "neither a node nor a machine"),
        ("deploy one two", "needs 3 machines"),
        ("deploy one two three --cluster ../x", "a name has"),
    ],
)
def test_mistakes_are_refused_before_any_machine_is_asked(
    cluster: record.DeployedCluster, line: str, message: str
) -> None:
    result = CliRunner().invoke(cli, ["cluster", *line.split()])
    assert (result.exit_code, message in result.stderr) == (2, True), result.stderr
