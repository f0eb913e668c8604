"""deploy/chart with Helm, and upgrades against a real kube-apiserver. No controller or kubelet runs."""

import json
import secrets
import ssl
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import pytest

from manifests import (
    CHART,
    ROOT,
    SHIPPED,
    container,
    environment,
    memory_bytes,
    pod_template,
    rendered,
    run_tool,
    substituted,
    volume_bytes,
)
from node.config.file import load, parse_arguments
from node.config.table import MASTERUSER, SYSLOG_IDENT, TLS_CERT_FILE
from programs import program
from waiting import wait_until

pytestmark = [pytest.mark.costly, pytest.mark.needs("kubernetes/helm")]

RELEASED = ROOT / "tests" / "fixtures" / "kubernetes" / "483a011b"
WORKLOADS = ("StatefulSet", "Deployment", "Job", "CronJob")
PLACEMENT = {
    "imagePullSecrets": [{"name": "registry"}],
    "nodeSelector": {"dedicated": "true"},
    "tolerations": [{"key": "dedicated", "operator": "Exists", "effect": "NoExecute"}],
    "priorityClassName": "databases",
}
ROLLED_OUT = {"type": "Progressing", "status": "True", "reason": "NewReplicaSetAvailable"}
ON_ARM = {
    "requiredDuringSchedulingIgnoredDuringExecution": {
        "nodeSelectorTerms": [
            {"matchExpressions": [{"key": "kubernetes.io/arch", "operator": "In", "values": ["arm64"]}]}
        ]
    }
}


def test_the_plain_manifests_are_current(tmp_path: Path) -> None:
    subprocess.run([ROOT / "tools" / "manifests", tmp_path], check=True)
    new, old = ({path.name: path.read_text() for path in each.iterdir()} for each in (tmp_path, SHIPPED))
    assert old == new, "run tools/manifests"


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ("shard=4", "'shard' not allowed"),
        ("memory=1GB", "/memory"),
        ("memory=128Mi", "at least 256Mi"),
        ("password=", "either password or passwordSecret"),
        ("passwordSecret=mine", "either password or passwordSecret"),
        ("oneShard=true", "needs shards=1"),
        ("durable=true,replicas=0", "needs replicas"),
        ("shards=1", "cannot fail over"),
        ("pods=5", "at least 6"),
        ("imagePullSecrets={registry}", "/imagePullSecrets/0"),
        ("podLabels.app=mine", "podLabels cannot set app"),
    ],
)
def test_values_that_cannot_work_are_refused(values: str, error: str) -> None:
    assert error in run_tool("helm", "template", CHART, "--set", f"password=x,{values}", fails=True)


def directives(manifests: dict[str, Any]) -> dict[str, str]:
    words = container(manifests["StatefulSet"])["args"]
    return {name.removeprefix("--"): value for name, value in zip(words[::2], words[1::2], strict=True)}


@pytest.mark.parametrize(
    ("megabytes", "maxmemory", "buffer"), [(512, "59%", "48mb 32mb"), (4096, "80%", "384mb 256mb")]
)
def test_all_sizes_follow_the_memory(megabytes: int, maxmemory: str, buffer: str) -> None:
    manifests, memory = rendered(f"memory={megabytes}Mi,shards=5,backups.mode=scheduled"), megabytes << 20
    nodes = manifests["StatefulSet"]
    assert memory_bytes(nodes) == memory_bytes(nodes, "requests") == memory
    assert volume_bytes(nodes) == 8 * memory
    assert memory_bytes(manifests["CronJob"]) == 2 * memory + (256 << 20)
    assert volume_bytes(manifests["PersistentVolumeClaim"]) == 20 * 5 * memory
    assert directives(manifests)["maxmemory"] == maxmemory
    assert directives(manifests)["maxmemory-clients"] == "25%"
    assert directives(manifests)["client-output-buffer-limit"] == f"replica {buffer} 60"


@pytest.mark.parametrize(("value", "factor"), [("yes", 4), ("true", 4), ("no", 1)])
def test_volumes_hold_compressed_strings_at_their_full_size(value: str, factor: int) -> None:
    manifests = rendered(f"config.string-compression={value},backups.mode=scheduled")
    assert volume_bytes(manifests["StatefulSet"]) == factor * 8 << 30
    assert volume_bytes(manifests["PersistentVolumeClaim"]) == factor * 60 << 30


def test_the_durable_mode_is_that_of_ctl_and_directives_can_be_added() -> None:
    found = directives(rendered("durable=true,replicas=3,config.activedefrag=false,config.hz=20"))
    durable = {"min-replicas-to-acknowledge": "2", "appendonly": "yes", "appendfsync": "always"}
    assert found.items() >= {**durable, "activedefrag": "no", "hz": "20"}.items()


@pytest.mark.parametrize(
    ("values", "ports"),
    [
        ("", [6379, 7379]),
        ("networkPolicy=null", [6379, 7379]),
        ("tlsSecret=tls,config.port=0,config.metrics-port=9121", [6379, 7379, 9121]),
    ],
)
def test_only_nodes_reach_the_bus(values: str, ports: list[int]) -> None:
    manifests = rendered(values)
    nodes, policy = manifests["StatefulSet"]["spec"]["selector"], manifests["NetworkPolicy"]["spec"]
    assert (policy["podSelector"], policy["policyTypes"]) == (nodes, ["Ingress"])
    assert policy["ingress"] == [{"from": [{"podSelector": nodes}]}, {"ports": [{"port": n} for n in ports]}]


def test_the_network_policy_can_be_left_out() -> None:
    assert "NetworkPolicy" not in rendered("networkPolicy.enabled=false")


def test_one_shard_sets_the_directive() -> None:
    assert directives(rendered("oneShard=true,shards=1,replicas=2"))["cluster-one-shard"] == "yes"


def test_a_directive_can_have_several_arguments() -> None:
    values = "config.user app=on >secret ~app:* +@all,config.rename-command=FLUSHALL EMPTY,config.save="
    node = container(rendered(values)["StatefulSet"])
    options = parse_arguments(node["args"]).options.splitlines()
    assert options[-3:] == [b"rename-command FLUSHALL EMPTY", b'save ""', b"user app on >secret ~app:* +@all"]


@pytest.mark.slow
@pytest.mark.parametrize("text", ["a$$b", "$(POD_NAME)", "$$(POD_NAME)", "$$$", "$(UNKNOWN)$", "%v{{x}}"])
def test_dollar_signs_stay_as_typed_only_in_credentials(text: str) -> None:
    config = {f"user {text}": f"on >{text}", "masteruser": text, "syslog-ident": "$(POD_NAME)"}
    manifests = rendered(
        "tlsSecret=tls", f"--set-json=config={json.dumps(config)}", f"--set-literal=password={text}"
    )
    node = container(manifests["StatefulSet"])
    startup = load(parse_arguments(substituted(node["args"], environment(node, "shoal-0", "10.0.0.1"))))
    [user] = startup.others["user"]
    assert user.args == (b"user", text.encode(), b"on", f">{text}".encode())
    assert MASTERUSER.format(startup.config[MASTERUSER]) == text.encode()
    assert startup.config[SYSLOG_IDENT] == "shoal-0"
    assert startup.config[TLS_CERT_FILE] == "/etc/shoal-tls/tls.crt"
    assert manifests["Secret"]["stringData"] == {"password": text}


def test_names_that_look_like_numbers_stay_strings() -> None:
    names = "--set-string=passwordSecret=1,tlsSecret=2,storageClass=3"
    manifests = rendered("password=,backups.mode=scheduled", names)
    job = manifests["CronJob"]
    assert container(job)["env"][1]["valueFrom"]["secretKeyRef"]["name"] == "1"
    assert pod_template(job)["spec"]["volumes"][-1]["secret"] == {"secretName": "2"}
    claims = [manifests["PersistentVolumeClaim"], *manifests["StatefulSet"]["spec"]["volumeClaimTemplates"]]
    assert [claim["spec"]["storageClassName"] for claim in claims] == ["3", "3"]


def test_anti_affinity_applies_to_the_nodes_alone() -> None:
    """The other pods would find no machine if each has a node."""
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "shoal"}}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    manifests = rendered("backups.mode=scheduled", f"--set-json=affinity={json.dumps(affinity)}")
    found = [pod_template(manifests[kind])["spec"].get("affinity") for kind in WORKLOADS]
    assert found == [affinity, None, None, None]


@pytest.fixture(scope="module")
def api_server(
    tmp_path_factory: pytest.TempPathFactory, certificates: Path, free_port: Callable[[], int]
) -> Iterator[Path]:
    """A folder with its kubeconfig and log."""
    home, port, token = tmp_path_factory.mktemp("kubernetes"), free_port(), secrets.token_hex(16)
    store = f"http://127.0.0.1:{free_port()}"
    key, authority = certificates / "node.key", certificates / "ca.crt"
    (home / "tokens").write_text(f"{token},admin,1,system:masters\n")
    cluster = {"server": f"https://127.0.0.1:{port}", "certificate-authority": str(authority)}
    kubeconfig = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (home / "kubeconfig").write_text(json.dumps(kubeconfig))
    etcd = [
        program("kubernetes/etcd"), f"--listen-client-urls={store}", f"--advertise-client-urls={store}",
        f"--listen-peer-urls=http://127.0.0.1:{free_port()}",
    ]  # fmt: skip
    server = [
        program("kubernetes/kube-apiserver"), f"--etcd-servers={store}", "--token-auth-file=tokens",
        "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", f"--secure-port={port}",
        f"--tls-cert-file={certificates / 'node.crt'}", f"--tls-private-key-file={key}",
        f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
        "--service-account-issuer=test", "--service-cluster-ip-range=10.77.1.0/24",
        "--endpoint-reconciler-type=none", "--disable-admission-plugins=ServiceAccount",
    ]  # fmt: skip
    context = ssl.create_default_context(cafile=authority)

    def is_ready() -> bool:
        with closing(HTTPSConnection("127.0.0.1", port, context=context, timeout=10)) as connection:
            connection.request("GET", "/readyz", headers={"Authorization": f"Bearer {token}"})
            return connection.getresponse().read() == b"ok"

    with ExitStack() as stack, (home / "log").open("w") as log:
        for command in (etcd, server):
            process = subprocess.Popen(command, cwd=home, env={}, stdout=log, stderr=log)
            stack.callback(stack.enter_context(process).kill)
        wait_until(is_ready, f"the API server is ready; see {log.name}", timeout_s=180, not_yet=OSError)
        yield home


@dataclass
class Namespace:
    home: Path
    name: str

    def kubectl(self, *words: str | Path, fails: bool = False) -> str:
        return run_tool("kubectl", "--namespace", self.name, *words, home=self.home, fails=fails)

    def helm(self, *words: str | Path, fails: bool = False) -> str:
        return run_tool("helm", "--namespace", self.name, *words, home=self.home, fails=fails)

    def upgrade(self, values: str, *, release: str = "shoal", fails: bool = False) -> str:
        return self.helm("upgrade", "--install", release, CHART, "--set", values, fails=fails)

    def get(self, name: str) -> Any:
        return json.loads(self.kubectl("get", name, "--output=json"))

    def workloads(self) -> list[Any]:
        return list(self.get(",".join(WORKLOADS))["items"])

    def set_status(self, name: str, **status: object) -> None:
        self.kubectl("patch", name, "--subresource=status", "--patch", json.dumps({"status": status}))


@pytest.fixture
def namespace(api_server: Path) -> Namespace:
    made = Namespace(api_server, f"test-{secrets.token_hex(4)}")
    made.kubectl("create", "namespace", made.name)
    return made


@pytest.mark.slow
def test_kubectl_upgrades_the_last_release(namespace: Namespace) -> None:
    namespace.kubectl("apply", "-f", RELEASED)
    applied = namespace.kubectl("apply", "-f", SHIPPED)
    assert "statefulset.apps/shoal configured" in applied
    assert "secret/" not in applied, "a password in the manifest would be known to everybody"


@pytest.mark.slow
def test_helm_adopts_the_last_release_and_never_deletes_the_backups(namespace: Namespace) -> None:
    namespace.kubectl("create", "secret", "generic", "shoal", "--from-literal=password=secret")
    namespace.kubectl("apply", "-f", RELEASED)
    before = namespace.get("statefulset/shoal")
    values = "passwordSecret=shoal,backups.mode=scheduled,backups.storage=60Gi"
    adopt = ("install", "shoal", CHART, "--take-ownership", "--server-side=false", "--set")
    assert "--set storage=8Gi" in namespace.helm(*adopt, f"{values},storage=2Gi", fails=True)
    namespace.helm(*adopt, values)
    after = namespace.get("statefulset/shoal")
    assert after["metadata"]["uid"] == before["metadata"]["uid"]
    assert container(after)["command"] == ["start-pod"]
    namespace.upgrade(f"{values},image=shoal:next,shards=4")
    namespace.helm("uninstall", "shoal")
    left = namespace.kubectl("get", "statefulsets,cronjobs,secrets,pvc", "--output=name")
    assert left.split() == ["secret/shoal", "persistentvolumeclaim/shoal-backups"]


@pytest.mark.slow
def test_two_releases_share_a_restricted_namespace(namespace: Namespace) -> None:
    namespace.kubectl("label", "namespace", namespace.name, "pod-security.kubernetes.io/warn=restricted")
    for mode in ("scheduled", "archive"):
        values = f"password=a: #b,durable=true,tlsSecret=tls,storageClass=fast,backups.mode={mode}"
        namespace.upgrade(values, release=mode)
    assert namespace.get("service/archive")["spec"]["selector"] == {"app": "archive"}


@pytest.mark.parametrize(
    ("mode", "count"), [("scheduled", 4), pytest.param("archive", 3, marks=pytest.mark.slow)]
)
def test_every_pod_gets_the_settings_for_pods(namespace: Namespace, mode: str, count: int) -> None:
    values = PLACEMENT | {
        "affinity": {"nodeAffinity": ON_ARM},
        "imagePullPolicy": "Never",
        "podLabels": {"team": "7"},
        "podAnnotations": {"note": "a: $$b"},
    }
    options = (f"--set=password=x,backups.mode={mode}", f"--set-json={json.dumps(values)}")
    namespace.helm("install", "shoal", CHART, *options)
    workloads = namespace.workloads()
    assert len(workloads) == count
    for workload in workloads:
        pod = pod_template(workload)
        assert pod["spec"].items() >= PLACEMENT.items()
        assert pod["spec"]["affinity"]["nodeAffinity"] == ON_ARM
        assert ("podAntiAffinity" in pod["spec"]["affinity"]) == (workload["kind"] == "StatefulSet")
        assert container(workload)["imagePullPolicy"] == "Never"
        assert pod["metadata"]["labels"]["team"] == "7"
        assert pod["metadata"]["annotations"] == {"note": "a: $$b"}


def start_pods(namespace: Namespace) -> None:
    """Reports what controllers would by day, if claims bind only when a pod uses them."""
    namespace.set_status("pdb/shoal", observedGeneration=1)
    for workload in namespace.workloads():
        kind, count = workload["kind"], workload["spec"].get("replicas")
        if kind == "CronJob":
            continue
        status = {"observedGeneration": 1} | dict.fromkeys(
            ("replicas", "readyReplicas", "availableReplicas", "updatedReplicas"), count
        )
        own = {
            "StatefulSet": status | {"currentReplicas": count},
            "Deployment": status | {"conditions": [{"type": "Available", "status": "True"}, ROLLED_OUT]},
            "Job": {"startTime": workload["metadata"]["creationTimestamp"], "active": 1},
        }
        namespace.set_status(f"{kind}/{workload['metadata']['name']}", **own[kind])
        for volume in pod_template(workload)["spec"]["volumes"]:
            if claim := volume.get("persistentVolumeClaim"):
                namespace.set_status(f"pvc/{claim['claimName']}", phase="Bound")


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["scheduled", "archive"])
def test_helm_does_not_wait_for_the_first_backup(namespace: Namespace, mode: str) -> None:
    install = ("install", "shoal", CHART, f"--set=password=x,backups.mode={mode}", "--wait", "--timeout=60s")
    last = {"scheduled": "CronJob", "archive": "StatefulSet"}[mode]  # in Helm's order of creation
    with ThreadPoolExecutor() as pool:
        installing = pool.submit(namespace.helm, *install)
        wait_until(lambda: installing.done() or namespace.get(last)["items"], "Helm has created all objects")
        start_pods(namespace)
        installing.result()


@pytest.mark.slow
def test_upgrades_keep_the_backups_claim(namespace: Namespace) -> None:
    """The pod of a Job cannot change, and a bound claim needs none."""
    values = "password=x,backups.mode=scheduled"
    namespace.upgrade(values)
    before = namespace.get("pvc/shoal-backups")["metadata"]["uid"]
    namespace.upgrade(f"{values},image=shoal:next")
    assert [container(job)["image"] for job in namespace.get("jobs")["items"]] == ["shoal:next"]
    namespace.set_status("pvc/shoal-backups", phase="Bound")
    namespace.upgrade(f"{values},image=shoal:next")
    assert not namespace.get("jobs")["items"]
    namespace.helm("rollback", "shoal", "1")
    claim = namespace.get("pvc/shoal-backups")["metadata"]
    assert (claim["uid"], claim.get("deletionTimestamp")) == (before, None)


@pytest.mark.slow
def test_helm_deletes_pods_only_after_they_have_left_the_cluster(namespace: Namespace) -> None:
    values = "password=x,replicas=0,backups.mode=scheduled"
    namespace.upgrade(f"{values},shards=2")
    assert "--set pods=2" in namespace.upgrade(f"{values},shards=1", fails=True), "the cluster is down"
    for name in ("shoal-0", "shoal-1"):
        namespace.kubectl("run", name, "--image=shoal")
        namespace.set_status(f"pod/{name}", conditions=[{"type": "Ready", "status": "True"}])
    namespace.upgrade(f"{values},shards=1,pods=2")
    assert "--set pods=2" in namespace.upgrade(f"{values},shards=1", fails=True)
    namespace.set_status("pod/shoal-1", conditions=[{"type": "Ready", "status": "False"}])
    namespace.upgrade(f"{values},shards=1")
    assert namespace.get("statefulset/shoal")["spec"]["replicas"] == 1


@pytest.mark.slow
def test_neither_a_low_pod_count_nor_an_adoption_deletes_members(namespace: Namespace) -> None:
    values = "password=x,replicas=0"
    namespace.kubectl("run", "shoal-1", "--image=shoal")
    assert "delete the pod shoal-1" in namespace.upgrade(f"{values},shards=1", fails=True)
    namespace.upgrade(f"{values},shards=3")
    assert "--set pods=3" in namespace.upgrade(f"{values},shards=1,pods=1", fails=True)


@pytest.mark.slow
def test_a_single_member_is_deleted_only_if_a_spare_can_replace_it(namespace: Namespace) -> None:
    namespace.upgrade("password=x,shards=3")
    assert "--set pods=6" in namespace.upgrade("password=x,shards=2,pods=5", fails=True), "no spare yet"
    namespace.upgrade("password=x,shards=2,pods=6")
    namespace.upgrade("password=x,shards=2,pods=5")
    namespace.upgrade("password=x,shards=2,replicas=0,pods=5")
    assert "--set pods=5" in namespace.upgrade("password=x,shards=2,replicas=0,pods=4", fails=True)
