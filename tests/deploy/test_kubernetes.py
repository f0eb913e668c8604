"""deploy/kubernetes without an engine: what the manifests start.

Each pod becomes a network namespace with an address that changes when the pod is made anew, and the hooks are
run as a kubelet runs them.
"""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil
import pytest

from ctl.local.execute.node_files import remove_tree
from ctl.snapshot import Address
from internal_errors import reporting
from manifests import PASSWORD, container, environment, rendered, shipped, substituted
from node.config.file import load, parse_arguments
from node.config.table import AVAILABILITY_ZONE, CLUSTER_PROXY_PORT, PORT
from waiting import wait_until

pytestmark = pytest.mark.costly

KEYS = 200
"""That client.py writes."""
DEADLINE_S = 60.0
BUS_OFFSET = 10_000
RESHAPED_WITHIN_S = 180.0
PROBES = ("startup", "liveness", "readiness")
AUTOPILOT = "autopilot"


@pytest.fixture(scope="module")
def manifests() -> dict[str, Any]:
    return shipped()


def test_they_belong_together(manifests: Mapping[str, Any]) -> None:
    pods = manifests["StatefulSet"]["spec"]
    labels = pods["template"]["metadata"]["labels"]
    assert pods["selector"]["matchLabels"] == labels
    assert manifests["PodDisruptionBudget"]["spec"]["selector"]["matchLabels"] == labels
    shape = tomllib.loads(manifests["ConfigMap"]["data"]["autopilot.toml"])
    assert shape["nodes"] == [f"{pods['serviceName']}:6379"]
    assert pods["replicas"] == shape["shards"] * (1 + shape["replicas"]), "a spare would block upgrades"
    # No pod is ready before the cluster is formed.
    assert pods["podManagementPolicy"] == "Parallel"
    assert manifests["Service/shoal-nodes"]["spec"]["publishNotReadyAddresses"]
    autopilot = manifests["Deployment"]["spec"]["template"]
    assert autopilot["metadata"]["labels"]["app"] != labels["app"]
    assert autopilot["spec"]["volumes"][0]["configMap"]["name"] == manifests["ConfigMap"]["metadata"]["name"]
    node = container(manifests["StatefulSet"])
    config = load(parse_arguments(substituted(node["args"], environment(node, "shoal-0", "10.0.0.1")))).config
    ports = [port["containerPort"] for port in node["ports"]]
    assert ports == [config[PORT], config[CLUSTER_PROXY_PORT], config[PORT] + BUS_OFFSET]
    assert config[AVAILABILITY_ZONE] == "", "Kubernetes before 1.35 gives pods no zone"


def service_links(manifests: Mapping[str, Any]) -> dict[str, str]:
    """The variables that a kubelet adds for the API server and for each Service that has a cluster IP.

    The manifests turn them off, but one that is derived from them may not. Every address is 127.0.0.1 here.
    """
    services = {"kubernetes": [{"name": "https", "port": 443}]}
    for each in manifests.values():
        if each["kind"] == "Service" and each["spec"].get("clusterIP") != "None":
            services[each["metadata"]["name"]] = each["spec"]["ports"]
    links = {}
    for name, ports in services.items():
        own = {"SERVICE_HOST": "127.0.0.1", "SERVICE_PORT": ports[0]["port"]}
        own["PORT"] = f"tcp://127.0.0.1:{ports[0]['port']}"
        for port in ports:
            number = port["port"]
            own[f"SERVICE_PORT_{port['name']}"] = own[f"PORT_{number}_TCP_PORT"] = number
            own[f"PORT_{number}_TCP"] = f"tcp://127.0.0.1:{number}"
            own[f"PORT_{number}_TCP_PROTO"], own[f"PORT_{number}_TCP_ADDR"] = "tcp", "127.0.0.1"
        links |= {f"{name}_{key}".upper().replace("-", "_"): str(value) for key, value in own.items()}
    return links


def test_probes_hooks_and_ctl_work_with_the_variables_of_a_kubelet(
    manifests: Mapping[str, Any], root: Path, tmp_path: Path, private_network: list[str]
) -> None:
    node = container(manifests["StatefulSet"])
    variables = {**service_links(manifests), **environment(node, "shoal-0", "127.0.0.1")}
    assert variables["SHOAL_PORT"] == "tcp://127.0.0.1:6379"
    path = f"{root / 'deploy' / 'bin'}:{Path(sys.executable).parent}:/usr/sbin:/usr/bin:/sbin:/bin"
    hooks = node["lifecycle"]
    # A kubelet repeats probes too: they give a node only two seconds.
    probes = [shlex.join(node[f"{kind}Probe"]["exec"]["command"]) + " 2>&1" for kind in PROBES]
    probes[-1] += " | grep 'not in a cluster'"
    script = [
        "ip link set lo up",
        shlex.join([*node["command"], *substituted(node["args"], variables), "--bind", "127.0.0.1"]) + " &",
        "until redis-cli PING 2>&1 | grep -q NOAUTH; do kill -0 $!; sleep 0.05; done",
        *(f"until {probe}; do kill -0 $!; sleep 0.05; done" for probe in probes),
        "ctl cluster call PING --addr 6379",
        shlex.join(hooks["preStop"]["exec"]["command"]),
        "kill $!; wait $!",
    ]
    done = subprocess.run(
        [*private_network, "sh", "-ec", "\n".join(script)],
        cwd=tmp_path, env={"PATH": path, "HOSTNAME": "shoal-0", **reporting(), **variables},
        capture_output=True, text=True, timeout=2 * DEADLINE_S, check=False,
    )  # fmt: skip
    assert (done.returncode, done.stderr) == (0, ""), done.stdout
    assert "node-hook:" not in done.stdout


class Pods:
    """A namespace each on one bridge, and a file of names that is the name service."""

    def __init__(self, manifests: Mapping[str, Any], root: Path, directory: Path, network: str) -> None:
        self.node = container(manifests["StatefulSet"])
        self.autopilot = container(manifests["Deployment"])
        self.shape: str = manifests["ConfigMap"]["data"]["autopilot.toml"]
        self.links = service_links(manifests)
        self.root = root
        self.directory = directory
        self.names = [f"shoal-{number}" for number in range(manifests["StatefulSet"]["spec"]["replicas"])]
        self.prefix = f"shoal-{os.getpid()}-k8s-"
        self.places = ["bridge"]
        self.addresses: dict[str, str] = {}
        self.running: dict[str, subprocess.Popen[str]] = {}
        self.actions = 0  # of the autopilot, when it last settled
        self.unused = (f"{network}{number}" for number in range(250, 0, -1))
        self.netmask = "/64 nodad" if ":" in network else "/24"

    def ip(self, *lines: str, namespace: str = "") -> None:
        options = ["-n", self.prefix + namespace] if namespace else []
        text = "\n".join(lines)
        subprocess.run(
            ["ip", *options, "-batch", "-"], input=text, text=True, check=True, capture_output=True
        )

    def __enter__(self) -> Pods:
        self.ip(f"netns add {self.prefix}bridge")
        self.ip("link set lo up", "link add br0 type bridge", "link set br0 up", namespace="bridge")
        (self.directory / "hosts").touch()
        self.connect(AUTOPILOT)
        return self

    def __exit__(self, *_error: object) -> None:
        for process in self.running.values():
            process.kill()
            process.wait()
        for place in self.places:
            subprocess.run(["ip", "netns", "del", self.prefix + place], capture_output=True, check=False)

    def connect(self, name: str) -> None:
        """Gives a pod an address that none has had before."""
        if name not in self.places:
            self.places.append(name)
            ends = f"{name} netns {self.prefix}bridge type veth peer name eth0 netns {self.prefix}{name}"
            self.ip(f"netns add {self.prefix}{name}", f"link add {ends}")
            self.ip(f"link set {name} master br0 up", namespace="bridge")
            self.ip("link set lo up", "link set eth0 up", namespace=name)
        self.addresses[name] = next(self.unused)
        self.ip(
            "addr flush dev eth0 scope global",
            f"addr add {self.addresses[name]}{self.netmask} dev eth0",
            namespace=name,
        )
        self.update_names()

    def update_names(self) -> None:
        """Overwrites the file without truncating it, since running pods have it mounted."""
        lines = [
            f"{address} {name}.shoal-nodes.default.svc {name}.shoal-nodes shoal-nodes"
            for name, address in self.addresses.items()
            if name != AUTOPILOT
        ]
        with (self.directory / "hosts").open("r+") as hosts:
            hosts.write("\n".join(["127.0.0.1 localhost", *lines]).ljust(1024, "\n"))

    def variables(self, name: str) -> dict[str, str]:
        if name == AUTOPILOT:
            return environment(self.autopilot, name, "") | {"XDG_STATE_HOME": str(self.directory)}
        zone = "abc"[int(name.removeprefix("shoal-")) % 3]
        return environment(self.node, name, self.addresses[name], zone)

    def popen(self, name: str, words: list[str], **options: Any) -> subprocess.Popen[str]:
        """Runs a command in the pod's container, or as process 1 of a new one."""
        if name in self.running:
            prefix = ["nsenter", "--net", "--mount", "--pid", f"--target={self.process_1(name).pid}"]
        else:
            hosts = 'mount --bind "$0" /etc/hosts; exec "$@"'
            prefix = ["ip", "netns", "exec", self.prefix + name, "unshare", "--pid", "--kill-child"]
            prefix += ["--mount-proc", "sh", "-c", hosts, str(self.directory / "hosts")]
        bin_ = f"{self.root / 'deploy' / 'bin'}:{Path(sys.executable).parent}:/usr/sbin:/usr/bin:/sbin:/bin"
        variables = {"PATH": bin_, **self.links, **self.variables(name), **reporting()}
        return subprocess.Popen([*prefix, *words], text=True, env=variables, **options)

    def process_1(self, name: str) -> psutil.Process:
        parent = psutil.Process(self.running[name].pid)
        return wait_until(
            lambda: [each for each in parent.children() if each.name() not in ("unshare", "sh")],
            f"{name} runs; see {self.directory}",
        )[0]

    def run(self, name: str, *words: str, check: bool = True) -> str:
        process = self.popen(name, list(words), stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        output, _ = process.communicate(timeout=2 * DEADLINE_S)
        assert process.returncode == 0 or (output and not check), output
        return output

    def launch(self, name: str, words: list[str]) -> None:
        (self.directory / name).mkdir(exist_ok=True)
        with (self.directory / f"{name}.log").open("a") as log:
            self.running[name] = self.popen(
                name, words, cwd=self.directory / name, stdout=log, stderr=log, start_new_session=True
            )

    def await_probe(self, probe: str, *names: str, problem: str = "") -> None:
        """Waits until the probe passes in each pod, or reports `problem`."""
        command = self.node[probe]["exec"]["command"]
        expected = problem and f"port 6379: {problem}\n"
        for name in names:
            wait_until(
                lambda name=name: self.run(name, *command, check=False) == expected, f"{probe} of {name}"
            )

    def start(self, *names: str) -> None:
        """Starts pods at new addresses, and waits for their startup probes."""
        for name in names:
            self.connect(name)
            self.launch(name, [*self.node["command"], *substituted(self.node["args"], self.variables(name))])
        self.await_probe("startupProbe", *names)

    def stop(self, *names: str, by: signal.Signals = signal.SIGTERM) -> None:
        for name in names:
            self.process_1(name).send_signal(by)
        for name in names:
            assert (self.running[name].wait(DEADLINE_S) == 0) == (by == signal.SIGTERM)
            del self.running[name], self.addresses[name]
        self.update_names()

    def declare(self, shards: int) -> None:
        """Updates the ConfigMap's file as a kubelet does, by replacing a symbolic link."""
        version = self.directory / f"{shards}.toml"
        version.write_text(self.shape.replace("shards = 3", f"shards = {shards}"))
        (self.directory / "link").symlink_to(version)
        (self.directory / "link").replace(self.directory / "autopilot.toml")

    def start_autopilot(self) -> None:
        self.declare(3)
        mounted = self.autopilot["volumeMounts"][0]["mountPath"]
        arguments = [each.replace(mounted, str(self.directory)) for each in self.autopilot["args"]]
        self.launch(AUTOPILOT, [*self.autopilot["command"], *arguments])

    def autopilot_state(self) -> str:
        """The last state in its log. Reading that is much cheaper than starting ctl."""
        log = (self.directory / f"{AUTOPILOT}.log").read_text()
        assert self.running[AUTOPILOT].poll() is None, log
        return ["", *re.findall(r"  (settled|acting|waiting|blocked|paused) ", log)][-1]

    def await_members(self, *names: str) -> None:
        """Waits until the autopilot has acted and settled with exactly these pods, and they are ready."""
        log = self.directory / f"{AUTOPILOT}.log"

        def is_settled() -> bool:
            if self.autopilot_state() != "settled" or log.read_text().count("  acting ") == self.actions:
                return False
            status = json.loads(self.ask("status", "--json"))
            states = [each["state"] for each in status.get("autopilot", {}).get("running", [])]
            members = {node["address"] for node in status["nodes"]}
            return states == ["settled"] and members == set(map(self.endpoint, names))

        wait_until(is_settled, f"the autopilot settles; see {log}", timeout_s=RESHAPED_WITHIN_S)
        self.actions = log.read_text().count("  acting ")
        self.await_probe("readinessProbe", *names)

    def ask(self, *words: str) -> str:
        return self.run("shoal-0", "ctl", "cluster", *words, "--addr", self.endpoint("shoal-0"))

    def endpoint(self, name: str) -> str:
        return str(Address(self.addresses[name], 6379))

    def call(self, name: str, *words: str) -> list[str]:
        return self.run(name, "redis-cli", "--no-auth-warning", "-a", PASSWORD, *words).split()

    def is_primary(self, name: str) -> bool:
        return self.call(name, "ROLE")[0] == "master"

    def write(self, prefix: str) -> None:
        """As a client that finds the nodes by their names."""
        client = str(Path(__file__).with_name("client.py"))
        reported = self.run("shoal-0", sys.executable, client, "shoal-1.shoal-nodes", "6379", prefix)
        assert reported.split() == [f"{name}.shoal-nodes.default.svc:6379" for name in self.names]


@contextmanager
def pods_of(manifests: Mapping[str, Any], root: Path, directory: Path, network: str) -> Iterator[Pods]:
    if os.geteuid() != 0:
        pytest.skip("pods need network namespaces, which only root may make")
    made = Pods(manifests, root, directory, network)
    try:
        made.__enter__()
    except subprocess.CalledProcessError as refused:
        made.__exit__()
        pytest.skip(f"no network namespaces here: {refused.stderr}")
    try:
        yield made
    finally:
        made.__exit__()


@pytest.fixture
def pods(manifests: Mapping[str, Any], root: Path, tmp_path: Path) -> Iterator[Pods]:
    with pods_of(manifests, root, tmp_path, "10.77.0.") as made:
        yield made


@pytest.mark.slow
@pytest.mark.needs("ip", "unshare", "nsenter")
def test_durable_pods_with_tls_and_ipv6_restart_at_new_addresses_and_upload_a_backup(
    root: Path, tmp_path: Path
) -> None:
    import trustme  # slow to import

    authority = trustme.CA()
    issued = authority.issue_cert("shoal.default.svc")
    authority.cert_pem.write_to_path(tmp_path / "ca.crt")
    issued.cert_chain_pems[0].write_to_path(tmp_path / "tls.crt")
    issued.private_key_pem.write_to_path(tmp_path / "tls.key")
    manifests = rendered("shards=1,replicas=2,durable=true,tlsSecret=tls,backups.mode=scheduled")
    text = json.dumps(manifests).replace("/etc/shoal-tls", str(tmp_path))
    manifests = json.loads(text.replace('"/backups', f'"{tmp_path}/backups'))
    with pods_of(manifests, root, tmp_path, "fd77::") as pods:
        pods.start_autopilot()
        pods.start(*pods.names)
        pods.await_members(*pods.names)
        pods.ask("call", "--node", "primaries", "SET", "key", "value")
        pods.stop(*pods.names)
        pods.start(*pods.names)
        pods.await_probe("readinessProbe", *pods.names)
        upload_a_backup(pods, container(manifests["CronJob"]))


def upload_a_backup(pods: Pods, job: Mapping[str, Any]) -> None:
    (pods.directory / "backups").mkdir()
    store = pods.directory / "store"
    secrets = {
        "shoal-upload": [
            f'SHOAL_STORE_WITH=install -D "$BACKUP_FILE" "{store}/$BACKUP_NAME"',
            f'SHOAL_FETCH_WITH=cp "{store}/$BACKUP_NAME" "$BACKUP_FILE"',
        ]
    }
    [source] = job["envFrom"]
    variables = [*secrets[source["secretRef"]["name"]], *map("=".join, environment(job, "", "").items())]
    report = pods.run(AUTOPILOT, "env", *variables, *job["command"], *job["args"], "--json")
    assert json.loads(report)["tested_keys"] == 1
    assert list(store.glob("*/shard-00.rdb"))


@pytest.mark.slow
@pytest.mark.needs("ip", "unshare", "nsenter", "redis-cli")
def test_the_cluster_forms_changes_shape_and_survives_its_pods(pods: Pods) -> None:
    pods.start_autopilot()
    pods.start(*pods.names)
    pods.await_members(*pods.names)
    assert pods.call("shoal-4", "CONFIG", "GET", "availability-zone")[1] == "b"
    pods.write("before")
    grow_and_shrink(pods)
    lose_a_volume(pods, next(name for name in pods.names if not pods.is_primary(name)))
    pods.ask("set-config", "maxmemory", "100mb", "--yes")
    assert "The pause is lost if" not in pods.ask("autopilot", "--pause")
    hand_over(pods, next(filter(pods.is_primary, pods.names)))
    restart_all(pods)
    assert pods.call("shoal-4", "CONFIG", "GET", "maxmemory")[1] == str(100 << 20)
    pods.write("after")
    pods.stop(AUTOPILOT)


def grow_and_shrink(pods: Pods) -> None:
    added = ("shoal-6", "shoal-7")
    pods.start(*added)
    pods.await_probe("readinessProbe", *added, problem="not in a cluster")
    pods.declare(4)
    pods.await_members(*pods.names, *added)
    await_all_keys(pods, "shoal-7")
    pods.declare(3)
    pods.await_members(*pods.names)
    pods.await_probe("readinessProbe", *added, problem="not in a cluster")
    pods.stop(*added)


def lose_a_volume(pods: Pods, name: str) -> None:
    pods.stop(name, by=signal.SIGKILL)
    remove_tree(pods.directory / name)
    pods.start(name)
    pods.await_members(*pods.names)
    await_all_keys(pods, name)


def hand_over(pods: Pods, name: str) -> None:
    for _ in range(2):  # there is nothing to do for a replica
        output = pods.run(name, *pods.node["lifecycle"]["preStop"]["exec"]["command"])
        assert not pods.is_primary(name), output


def restart_all(pods: Pods) -> None:
    """The members find each other at new addresses, a removed pod stays out, and the pause lasts."""

    def is_healthy_and_paused() -> bool:
        if pods.autopilot_state() != "paused":
            return False
        status = json.loads(pods.ask("status", "--json"))
        is_healthy = all(node["health"] == "ok" and node["link"] in (None, "up") for node in status["nodes"])
        return is_healthy and bool(status.get("autopilot", {}).get("pause"))

    wait_until(lambda: pods.autopilot_state() == "paused", "it sees the pause")
    pods.stop(*pods.names)
    pods.start("shoal-6", *pods.names)
    pods.await_probe("readinessProbe", *pods.names)
    wait_until(is_healthy_and_paused, "the cluster is healthy, and the autopilot still paused")
    pods.await_probe("readinessProbe", "shoal-6", problem="not in a cluster")
    await_all_keys(pods, "shoal-0")


def await_all_keys(pods: Pods, name: str) -> None:
    """Waits until the pod's proxy port lists the keys that were written first."""
    wait_until(lambda: len(pods.call(name, "-p", "7379", "KEYS", "before:*")) == KEYS, f"{name} has all keys")
