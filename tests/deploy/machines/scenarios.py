"""The life of a deployed cluster. test_machines.py runs these as root, in a network of their own."""

import re
import socket
import ssl
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from itertools import chain
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import redis
import trustme
from machines import Machines
from redis.backoff import NoBackoff
from redis.retry import Retry

from failures.network import address
from shoal.testing import Node
from waiting import wait_until

ROOT = Path(__file__).parents[3]
FLOATING = "192.0.2.100"
MAIN = "--cluster main --yes"


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[Machines]:
    with closing(Machines(4, tmp_path)) as made:
        yield made


def lines_of(page: str) -> list[str]:
    """The commands of its block for a deployment, with this network's machines."""
    [block] = re.findall(r"(?m)^ctl cluster deploy [^`]*", (ROOT / page).read_text())
    block = re.sub(r"10\.0\.0\.(\d)\b", r"m\1", block.replace("10.0.0.100", FLOATING))
    return [line.partition("#")[0].strip().removeprefix("ctl ") for line in block.splitlines()]


def connect(deployed: dict) -> redis.Redis:
    options = {"socket_timeout": 10, "socket_connect_timeout": 1, "retry": Retry(NoBackoff(), 0)}
    return redis.from_url(deployed["url"], ssl_ca_certs=deployed["cacert"], **options)


class Writer(threading.Thread):
    """Writes through one URL. `errors` are the replies that refuse a write; a lost connection is none."""

    def __init__(self, deployed: dict) -> None:
        super().__init__(daemon=True)
        self.client, self.ends = connect(deployed), threading.Event()
        self.acknowledged: list[int] = []
        self.errors: list[str] = []
        self.lost_connections = 0
        self.start()

    def run(self) -> None:
        number = 0
        while not self.ends.wait(0.01):
            try:
                self.client.set(f"order:{(number := number + 1)}", number)
                self.acknowledged.append(number)
            except redis.ResponseError as error:
                self.errors.append(str(error))
            except redis.ConnectionError, redis.TimeoutError:
                self.lost_connections += 1

    def await_progress(self) -> None:
        goal = len(self.acknowledged) + 30
        wait_until(lambda: len(self.acknowledged) >= goal, "writes succeed", timeout_s=60)

    def verify(self) -> None:
        self.await_progress()
        self.ends.set()
        self.join()
        with self.client:
            stored = self.client.mget([f"order:{each}" for each in self.acknowledged])
        assert stored == [b"%d" % each for each in self.acknowledged]


def shards_of(machines: Machines) -> list[list[str]]:
    """The hosts of each shard. The cluster must be without problems."""
    wait_until(lambda: machines.ctl("cluster check --cluster main"), timeout_s=15, not_yet=AssertionError)
    shards: dict[str, list[str]] = {}
    for node in machines.document("cluster status --cluster main")["nodes"]:
        shards.setdefault(node["primary_id"] or node["id"], []).append(node["address"].split(":")[0])
    hosts = list(shards.values())
    assert all(len({*shard}) == len(shard) for shard in hosts), "copies are on different machines"
    return hosts


def served_certificate(host: str, cacert: str) -> str:
    context = ssl.create_default_context(cafile=cacert)
    with context.wrap_socket(socket.create_connection((host, 7379)), server_hostname=host) as connection:
        return connection.getpeercert()["serialNumber"]


def test_life(machines: Machines) -> None:
    deploy, bring_data = lines_of("README.md")
    deploy += " --metrics"
    assert lines_of("docs/operations.md")[0] == deploy
    assert "install Shoal on m3" in machines.ctl(f"{deploy} --dry-run")
    assert not (machines.home / "config").exists()
    deployed = machines.document(deploy)
    password = urlsplit(deployed["url"]).password
    assert deployed["url"] == f"rediss://default:{password}@{FLOATING}:7379"
    assert [*map(len, shards_of(machines))] == [2, 2, 2]
    assert "durable" in machines.ctl("cluster status --cluster main")
    with (
        pytest.raises(redis.AuthenticationError),
        connect(deployed | {"url": f"rediss://{FLOATING}:7379"}) as c,
    ):
        c.ping()
    assert {each.stat().st_mode & 0o777 for each in Path(deployed["cacert"]).parent.iterdir()} == {0o600}
    assert machines.run(1, "cd /etc/shoal; find . -type f -perm /077") == "./ca.crt"

    assert machines.ctl("cluster targets --cluster main").count(":912") == 6
    machines.ctl("cluster doctor --cluster main --fail-on error")
    with Node() as old:
        old.call("SET", "brought", "along")
        machines.ctl(bring_data.replace("OLD_REDIS:6379", f"127.0.0.1:{old.port}") + " --yes")
    assert "along" in machines.ctl("shell --cluster main GET brought")

    writer = Writer(deployed)
    writer.await_progress()
    assert machines.document(deploy)["url"] == deployed["url"]
    assert (writer.errors, writer.lost_connections) == ([], 0)

    [holder] = [each for each in (1, 2, 3) if FLOATING in machines.run(each, "ip address")]
    machines.power_off(holder)
    writer.await_progress()
    writer.errors.clear()
    advice = f"replace-machine --cluster main m{holder} NEW"
    wait_until(lambda: advice in machines.ctl("cluster check --cluster main", status=1))
    assert "are down" in machines.ctl(f"cluster add-shard {MAIN}", status=3)
    assert "Erase it" in machines.ctl(f"cluster replace-machine m{holder} m4 {MAIN}")
    living = sorted({1, 2, 3, 4} - {holder})
    assert Counter(chain(*shards_of(machines))) == {address(each): 2 for each in living}

    machines.ctl(f"cluster add-shard {MAIN}")
    assert [*map(len, shards_of(machines))] == [2, 2, 2, 2]
    machines.ctl(f"cluster remove-shard {address(4)}:7000 {MAIN}")
    assert len(shards_of(machines)) == 3
    assert "7000" not in machines.run(4, "ls /var/lib/shoal /etc/shoal")

    before = {host: served_certificate(host, deployed["cacert"]) for host in map(address, living)}
    machines.ctl(f"cluster rotate-certificates {MAIN}")
    assert all(served_certificate(host, deployed["cacert"]) != old for host, old in before.items())

    for each in living:  # as if they had come from an earlier build
        machines.run(each, "mkdir /opt/shoal-releases/old; ln -sfn shoal-releases/old /opt/shoal")
    machines.ctl(f"cluster upgrade {MAIN}")
    assert all(machines.run(each, "ls /opt/shoal/complete") for each in living)
    writer.verify()
    assert not writer.errors

    machines.ctl(f"cluster rotate-password --quiet-for 0.1s {MAIN}", SHOAL_NEW_PASSWORD='a "new" one')
    machines.run(living[0], "systemctl start shoal-backup")
    assert "manifest" in machines.run(living[0], "ls -R /var/lib/shoal-backup")
    assert "6 nodes stopped" in machines.ctl(f"cluster stop {MAIN}")
    machines.ctl(f"cluster start {MAIN}")
    last = writer.acknowledged[-1]
    assert str(last) in machines.ctl(f"shell --cluster main GET order:{last}")
    assert f"{address(4)}:7001  " in machines.ctl("cluster logs --cluster main -n 1")
    assert password not in (machines.home / "ssh.log").read_text()

    assert "--cluster main" in machines.ctl("cluster destroy --yes", status=2)
    machines.ctl(f"cluster destroy {MAIN}")
    for each in living:
        assert not machines.run(each, "ls -d /opt/shoal* /etc/shoal /var/lib/shoal/* 2> /dev/null; true")
        assert not machines.run(each, f"ss -Hltn sport != :22; ip address | grep {FLOATING}; true")


def test_failures_and_one_shard(machines: Machines) -> None:
    machines.run(2, "mkdir /etc/shoal; touch /etc/shoal/7000.conf")
    with (machines.home / "ssh.conf").open("a") as settings:
        settings.write("Host m4\n HostKeyAlias unknown\n")
    refusal = machines.ctl("cluster deploy m1 m2 m4 --yes", status=1)
    assert "m2 has /etc/shoal/7000.conf from another installation" in refusal
    assert "m4 cannot be reached over ssh: Host key verification failed" in refusal
    assert not machines.run(1, "ls -d /etc/shoal 2> /dev/null; true")
    machines.run(2, "rm -r /etc/shoal")

    authority = trustme.CA()
    authority.cert_pem.write_to_path(machines.home / "ca.crt")
    own = authority.issue_cert(*map(address, (1, 2, 3, 4)))
    own.private_key_and_cert_chain_pem.write_to_path(machines.home / "own.pem")
    files = "--cert own.pem --key own.pem --cacert ca.crt"
    deploy = f"cluster deploy m1 m2 m3 --cache --one-shard --balancer {address(3)} {files}"
    failure = machines.ctl(f"{deploy} --yes -- --maxmemroy 1gb", status=1)
    assert "cannot start the nodes on m1: >>> 'maxmemroy 1gb'" in failure
    assert not machines.run(1, "ss -Hltn sport != :22")
    deployed = machines.document(deploy)
    assert deployed["mode"] == "cache"
    writer = Writer(deployed)
    assert "must change to" in machines.ctl(f"cluster replace-machine m2 {address(4)} {MAIN}")
    assert not machines.run(2, "ls -d /etc/shoal 2> /dev/null; true")
    machines.ctl(f"cluster add-shard {MAIN}")
    assert [*map(len, shards_of(machines))] == [3, 3]
    machines.ctl(f"cluster remove-node {address(4)}:7000 {MAIN}")
    with closing(HTTPConnection(address(4), 7380)) as health:
        health.request("GET", "/ready")
        assert health.getresponse().status == 200
    writer.verify()
    assert not writer.errors

    machines.run(3, "rm /etc/shoal/cluster")  # as if the address had passed to nodes installed by hand
    assert "not a machine of this cluster" in machines.ctl(f"cluster stop m3 {MAIN}", status=1)
    assert "m3 has no installation of main" in machines.ctl(f"cluster destroy {MAIN}")
    assert machines.run(3, "ls /var/lib/shoal").split() == ["7000", "7001"]
