"""deploy/kubernetes without an engine: the manifests against Kubernetes' own schemas, and what they start.

Each pod becomes a network namespace with an address that changes when the pod is made anew, and the hooks are
run as a kubelet runs them.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import kubernetes_validate
import pytest
import yaml

from internal_errors import reporting
from node.config.file import load, parse_arguments
from node.config.table import CLUSTER_PROXY_PORT, PORT

PASSWORD = "two words"
KEYS = 200
"""That client.py writes."""
DEADLINE_S = 60.0
BUS_OFFSET = 10_000


@pytest.fixture(scope="module")
def manifests() -> dict[str, Any]:
    """By kind, and the services by name as well."""
    text = (Path(__file__).parents[2] / "deploy" / "kubernetes" / "shoal.yaml").read_text()
    found: dict[str, Any] = {}
    for document in yaml.safe_load_all(text):
        kind = document["kind"]
        found[f"{kind}/{document['metadata']['name']}" if kind == "Service" else kind] = document
    return found


def container(manifest: Mapping[str, Any]) -> Any:
    [only] = manifest["spec"]["template"]["spec"]["containers"]
    return only


def test_the_manifests_are_valid(manifests: Mapping[str, Any]) -> None:
    for manifest in manifests.values():
        kubernetes_validate.validate(manifest, "1.33", strict=True)


def test_they_belong_together(manifests: Mapping[str, Any]) -> None:
    pods = manifests["StatefulSet"]["spec"]
    labels = pods["template"]["metadata"]["labels"]
    assert pods["selector"]["matchLabels"] == labels
    assert manifests["PodDisruptionBudget"]["spec"]["selector"]["matchLabels"] == labels
    names = [f"shoal-{number}.{pods['serviceName']}:6379" for number in range(pods["replicas"])]
    assert container(manifests["Job"])["args"][: len(names)] == names
    node = container(manifests["StatefulSet"])
    config = load(parse_arguments(substituted(node["args"], environment(node, "shoal-0", "10.0.0.1")))).config
    ports = [port["containerPort"] for port in node["ports"]]
    assert ports == [config[PORT], config[CLUSTER_PROXY_PORT], config[PORT] + BUS_OFFSET]


def environment(node: Mapping[str, Any], name: str, address: str) -> dict[str, str]:
    """As the engine fills it in."""
    fields = {"status.podIP": address, "metadata.name": name, "metadata.namespace": "default"}

    def value(variable: Mapping[str, Any]) -> str:
        if "value" in variable:
            return str(variable["value"])
        source = variable["valueFrom"]
        return fields[source["fieldRef"]["fieldPath"]] if "fieldRef" in source else PASSWORD

    return {variable["name"]: value(variable) for variable in node["env"]}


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


@pytest.mark.extended
def test_probes_hooks_and_ctl_work_with_the_variables_of_a_kubelet(
    manifests: Mapping[str, Any], root: Path, tmp_path: Path, private_network: list[str]
) -> None:
    node = container(manifests["StatefulSet"])
    variables = {**service_links(manifests), **environment(node, "shoal-0", "127.0.0.1")}
    assert variables["SHOAL_PORT"] == "tcp://127.0.0.1:6379"
    path = f"{root / 'deploy' / 'bin'}:{Path(sys.executable).parent}:/usr/sbin:/usr/bin:/sbin:/bin"
    hooks = node["lifecycle"]
    steps = (hooks["postStart"], node["startupProbe"], node["readinessProbe"], node["livenessProbe"])
    script = [
        "ip link set lo up",
        shlex.join(["start-node", *substituted(node["args"], variables), "--bind", "127.0.0.1"]) + " &",
        "until redis-cli PING 2>&1 | grep -q NOAUTH; do kill -0 $!; sleep 0.05; done",
        *(shlex.join(step["exec"]["command"]) for step in steps),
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


def substituted(words: list[str], variables: Mapping[str, str]) -> list[str]:
    return [re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], word) for word in words]


class Pods:
    """A namespace each on one bridge, and a file of names that is the name service."""

    def __init__(self, manifests: Mapping[str, Any], root: Path, directory: Path) -> None:
        self.node = container(manifests["StatefulSet"])
        self.job = container(manifests["Job"])
        self.links = service_links(manifests)
        self.root = root
        self.directory = directory
        self.names = [f"shoal-{number}" for number in range(manifests["StatefulSet"]["spec"]["replicas"])]
        self.prefix = f"shoal-{os.getpid()}-k8s-"
        self.addresses: dict[str, str] = {}
        self.running: dict[str, subprocess.Popen[str]] = {}

    def ip(self, *lines: str, namespace: str = "") -> None:
        options = ["-n", self.prefix + namespace] if namespace else []
        text = "\n".join(lines)
        subprocess.run(
            ["ip", *options, "-batch", "-"], input=text, text=True, check=True, capture_output=True
        )

    def __enter__(self) -> Pods:
        self.ip(*(f"netns add {self.prefix}{place}" for place in [*self.names, "bridge"]))
        self.ip("link set lo up", "link add br0 type bridge", "link set br0 up", namespace="bridge")
        for number, name in enumerate(self.names):
            ends = (
                f"veth{number} netns {self.prefix}bridge type veth peer name eth0 netns {self.prefix}{name}"
            )
            self.ip(f"link add {ends}")
            self.ip(f"link set veth{number} master br0 up", namespace="bridge")
            self.ip("link set lo up", "link set eth0 up", namespace=name)
        return self

    def __exit__(self, *_error: object) -> None:
        for process in self.running.values():
            process.kill()
            process.wait()
        for place in [*self.names, "bridge"]:
            subprocess.run(["ip", "netns", "del", self.prefix + place], capture_output=True, check=False)

    def move(self, first: int) -> None:
        """All pods get other addresses, and the name service tells them."""
        lines = ["127.0.0.1 localhost"]
        for number, name in enumerate(self.names):
            address = self.addresses[name] = f"10.77.0.{first + number}"
            self.ip("addr flush dev eth0", f"addr add {address}/24 dev eth0", namespace=name)
            lines.append(f"{address} {name}.shoal-nodes.default.svc {name}.shoal-nodes shoal-nodes")
        (self.directory / "hosts").write_text("\n".join([*lines, ""]))

    def popen(self, name: str, words: list[str], **options: Any) -> subprocess.Popen[str]:
        hosts = 'mount --bind "$0" /etc/hosts; exec "$@"'
        named = ["unshare", "--mount", "sh", "-c", hosts, str(self.directory / "hosts")]
        bin_ = f"{self.root / 'deploy' / 'bin'}:{Path(sys.executable).parent}:/usr/sbin:/usr/bin:/sbin:/bin"
        variables = {"PATH": bin_, **self.links, **environment(self.node, name, self.addresses[name])}
        variables["SHOAL_RESTART_DELAY"] = "0"  # nobody is killed here
        prefix = ["ip", "netns", "exec", self.prefix + name]
        return subprocess.Popen([*prefix, *named, *words], text=True, env=variables | reporting(), **options)

    def run(self, name: str, *words: str) -> str:
        process = self.popen(name, list(words), stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        output, _ = process.communicate(timeout=DEADLINE_S)
        assert process.returncode == 0, output
        return output

    def start(self) -> None:
        """All at the same time; returns when the startup probes and the hooks are done."""
        for name in self.names:
            home = self.directory / name
            home.mkdir(exist_ok=True)
            words = substituted(self.node["args"], environment(self.node, name, self.addresses[name]))
            with (home / "log").open("a") as log:
                self.running[name] = self.popen(
                    name, ["start-node", *words], cwd=home, stdout=log, stderr=log
                )
        hooks = [self.popen(n, self.node["lifecycle"]["postStart"]["exec"]["command"]) for n in self.names]
        assert [hook.wait(DEADLINE_S) for hook in hooks] == [0] * len(hooks)
        deadline_s = time.monotonic() + DEADLINE_S
        for name in self.names:
            while self.popen(name, self.node["readinessProbe"]["exec"]["command"]).wait():
                assert time.monotonic() < deadline_s, (self.directory / name / "log").read_text()

    def stop(self) -> None:
        for process in self.running.values():
            process.send_signal(signal.SIGTERM)
        assert [process.wait(DEADLINE_S) for process in self.running.values()] == [0] * len(self.names)

    def create(self) -> str:
        return self.run("shoal-0", *self.job["command"], *self.job["args"])

    def ask(self, name: str, *words: str) -> str:
        return self.run(name, "ctl", "cluster", *words, "--addr", f"{self.addresses[name]}:6379")

    def node_of(self, name: str) -> Any:
        nodes = json.loads(self.ask(name, "status", "--json"))["nodes"]
        return next(node for node in nodes if node["address"] == f"{self.addresses[name]}:6379")

    def write(self, prefix: str) -> None:
        """As a client that finds the nodes by their names."""
        client = str(Path(__file__).with_name("client.py"))
        reported = self.run("shoal-0", sys.executable, client, "shoal-1.shoal-nodes", "6379", prefix)
        assert reported.split() == [f"{name}.shoal-nodes.default.svc:6379" for name in self.names]


@pytest.fixture
def pods(manifests: Mapping[str, Any], root: Path, tmp_path: Path) -> Iterator[Pods]:
    if os.geteuid() != 0:
        pytest.skip("pods need network namespaces, which only root may make")
    made = Pods(manifests, root, tmp_path)
    try:
        made.__enter__()
    except subprocess.CalledProcessError as refused:
        made.__exit__()
        pytest.skip(f"no network namespaces here: {refused.stderr}")
    try:
        yield made
    finally:
        made.__exit__()


@pytest.mark.needs("ip", "unshare")
@pytest.mark.extended
def test_pods_that_end_hand_over_and_all_may_come_back_at_other_addresses(pods: Pods) -> None:
    pods.move(10)
    pods.start()
    assert "16384 of 16384 slots" in pods.create()
    pods.write("before")

    hand_over = pods.node["lifecycle"]["preStop"]["exec"]["command"]
    assert pods.node_of("shoal-0")["role"] == "primary"
    for _ in range(2):  # there is nothing to do for a replica
        pods.run("shoal-0", *hand_over)
        assert pods.node_of("shoal-0")["role"] == "replica"

    pods.stop()
    pods.move(50)
    pods.start()
    assert "already exists and is healthy" in pods.create()
    assert pods.ask("shoal-0", "call", "--node", "primaries", "KEYS", "before:*").count("before:") == KEYS
    pods.write("after")
