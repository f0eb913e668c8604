"""The units on a running systemd, installed as the manual says."""

import shutil
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from machine import PASSWORD, ROOT, client, run

from waiting import wait_until

pytestmark = pytest.mark.skipif(
    socket.gethostname() != "shoal-guest", reason="installs system services: make deploy-test ENGINE=guest"
)
LOGS = Path("/var/log/shoal")


@pytest.fixture(scope="module", autouse=True)
def units() -> None:
    shutil.copytree(ROOT / "deploy/systemd", "/etc/systemd/system", dirs_exist_ok=True)
    Path("/etc/shoal").mkdir(exist_ok=True)


def configure(name: str, *lines: str, mode: int = 0o600) -> None:
    path = Path("/etc/shoal", name)
    path.touch(mode)
    path.write_text("\n".join([*lines, ""]))


def configure_server(name: str, *lines: str) -> None:
    configure(f"{name}.conf", f"requirepass {PASSWORD}", f"logfile {LOGS}/{name}.log", *lines)


@contextmanager
def running(unit: str) -> Iterator[None]:
    try:
        run(f"timeout 120 systemctl start {unit}")
        yield
        assert run(f"systemctl show --value --property NRestarts {unit}") == "0"
    finally:
        run(f"systemctl stop {unit}")
        print(run(f"journalctl --output cat --unit {unit}"))


@pytest.fixture(scope="module")
def node() -> Iterator[None]:
    """A cluster of one node, on port 7100."""
    configure_server("7100", "cluster-enabled yes")
    configure("backup.env", "SHOAL_ADDR=127.0.0.1:7100", f"SHOAL_PASSWORD={PASSWORD}")
    with running("shoal-node@7100"), client(7100) as connection:
        connection.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        wait_until(lambda: connection.cluster("INFO")["cluster_state"] == "ok", "the cluster is up")
        assert connection.eval("return redis.call('SET', KEYS[1], 'value')", 1, "key") == "OK"
        yield


def test_a_node_logs_to_a_file_that_logrotate_rotates(node: None) -> None:
    run("install -m 644 deploy/logrotate/shoal /etc/logrotate.d/")
    run("logrotate --force /etc/logrotate.d/shoal")
    with client(7100) as connection:
        connection.save()
    assert "Ready to accept connections" in (LOGS / "7100.log.1").read_text()
    assert "DB saved on disk" in (LOGS / "7100.log").read_text()


def test_a_server_and_its_sentinel_log_to_files_and_keep_their_state() -> None:
    configure_server("server-7101")
    configure_server(
        "sentinel-7102",
        "sentinel monitor mymaster 127.0.0.1 7101 1",
        f"sentinel auth-pass mymaster {PASSWORD}",
    )
    with running("shoal-server@7101"), running("shoal-sentinel@7102"):
        with client(7102) as sentinel:
            wait_until(
                lambda: sentinel.sentinel_master("mymaster")["runid"], "the sentinel reaches the server"
            )
        with client(7101) as server:
            server.set("key", "value")
            server.config_set("maxclients", 77)
            server.config_rewrite()
    with running("shoal-server@7101"), client(7101) as server:
        assert (server.get("key"), server.config_get("maxclients")) == ("value", {"maxclients": "77"})
    assert (LOGS / "server-7101.log").read_text().count("Ready to accept connections") == 2
    assert "+monitor" in (LOGS / "sentinel-7102.log").read_text()


def test_the_backup_service_takes_a_backup(node: None) -> None:
    with running("shoal-backup"):
        assert list(Path("/var/lib/shoal-backup").glob("*/manifest.json"))


def test_the_archiver_reports_its_progress(node: None) -> None:
    directive = "cluster-archived-until"
    with running("shoal-archive"), client(7100) as connection:
        wait_until(lambda: int(connection.config_get(directive)[directive]), "changes are archived")


def test_the_autopilot_forms_a_cluster() -> None:
    configure_server("7103", "cluster-enabled yes")
    configure("autopilot.env", f"SHOAL_PASSWORD={PASSWORD}")
    configure("autopilot.toml", 'nodes = ["127.0.0.1:7103"]', "shards = 1", "replicas = 0", mode=0o644)
    with running("shoal-node@7103"), running("shoal-autopilot"), client(7103) as connection:
        wait_until(lambda: connection.cluster("INFO")["cluster_state"] == "ok", "the cluster is up")
