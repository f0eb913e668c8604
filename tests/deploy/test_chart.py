"""deploy/chart with Helm, and upgrades against a real kube-apiserver. No controller or kubelet runs."""

from __future__ import annotations

import json
import secrets
import ssl
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import pytest

from ctl.plan.durable import durable_directives
from manifests import CHART, ROOT, SHIPPED, container, memory_bytes, rendered, run_tool, volume_bytes
from node.config.file import parse_arguments
from programs import program
from waiting import wait_until

pytestmark = pytest.mark.needs("kubernetes/helm")

RELEASED = ROOT / "tests" / "fixtures" / "kubernetes" / "e2f0ad68"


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
        ("durable=true,replicas=0", "needs replicas"),
        ("shards=1", "cannot fail over"),
        ("pods=5", "at least 6"),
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
    assert directives(manifests)["client-output-buffer-limit"] == f"replica {buffer} 60"


@pytest.mark.parametrize(("value", "factor"), [("yes", 4), ("true", 4), ("no", 1)])
def test_volumes_hold_compressed_strings_at_their_full_size(value: str, factor: int) -> None:
    manifests = rendered(f"config.string-compression={value},backups.mode=scheduled")
    assert volume_bytes(manifests["StatefulSet"]) == factor * 8 << 30
    assert volume_bytes(manifests["PersistentVolumeClaim"]) == factor * 60 << 30


def test_the_durable_mode_is_that_of_ctl_and_directives_can_be_added() -> None:
    found = directives(rendered("durable=true,replicas=3,config.activedefrag=false,config.hz=20"))
    assert found.items() >= {**durable_directives(3), "activedefrag": "no", "hz": "20"}.items()


def test_a_directive_can_have_several_arguments() -> None:
    values = "config.user app=on >secret ~app:* +@all,config.rename-command=FLUSHALL EMPTY,config.save="
    node = container(rendered(values)["StatefulSet"])
    options = parse_arguments(node["args"]).options.splitlines()
    assert options[-3:] == [b"rename-command FLUSHALL EMPTY", b'save ""', b"user app on >secret ~app:* +@all"]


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

    def set_status(self, name: str, **status: object) -> None:
        self.kubectl("patch", name, "--subresource=status", "--patch", json.dumps({"status": status}))


@pytest.fixture
def namespace(api_server: Path) -> Namespace:
    made = Namespace(api_server, f"test-{secrets.token_hex(4)}")
    made.kubectl("create", "namespace", made.name)
    return made


def test_kubectl_upgrades_the_last_release(namespace: Namespace, tmp_path: Path) -> None:
    """Of the fields that cannot change, only the volumes' sizes differ."""
    namespace.kubectl("apply", "-f", RELEASED)
    for file in SHIPPED.iterdir():
        text = file.read_text().replace("storage: 8Gi", "storage: 2Gi")
        (tmp_path / file.name).write_text(text.replace("storage: 60Gi", "storage: 20Gi"))
    assert "statefulset.apps/shoal configured" in namespace.kubectl("apply", "-f", tmp_path)
    assert "Forbidden" in namespace.kubectl("apply", "-f", SHIPPED / "shoal.yaml", fails=True)
    namespace.kubectl("delete", "statefulset/shoal")  # --cascade=orphan would wait for a controller
    namespace.kubectl("apply", "-f", SHIPPED / "shoal.yaml")
    assert volume_bytes(namespace.get("statefulset/shoal")) == 8 << 30


def test_helm_adopts_the_last_release_and_never_deletes_the_backups(namespace: Namespace) -> None:
    namespace.kubectl("apply", "-f", RELEASED)
    before = namespace.get("statefulset/shoal")
    values = "passwordSecret=shoal,backups.mode=scheduled,backups.storage=20Gi"
    adopt = ("install", "shoal", CHART, "--take-ownership", "--server-side=false", "--set")
    assert "--set storage=2Gi" in namespace.helm(*adopt, values, fails=True)
    namespace.helm(*adopt, f"{values},storage=2Gi")
    after = namespace.get("statefulset/shoal")
    assert after["metadata"]["uid"] == before["metadata"]["uid"]
    assert container(after)["command"] == ["start-pod"]
    namespace.upgrade(f"{values},storage=2Gi,image=shoal:next,shards=4")
    namespace.helm("uninstall", "shoal")
    left = namespace.kubectl("get", "statefulsets,cronjobs,secrets,pvc", "--output=name")
    assert left.split() == ["secret/shoal", "persistentvolumeclaim/shoal-backups"]


def test_two_releases_share_a_restricted_namespace(namespace: Namespace) -> None:
    namespace.kubectl("label", "namespace", namespace.name, "pod-security.kubernetes.io/warn=restricted")
    for mode in ("scheduled", "archive"):
        values = f"password=a: #b,durable=true,tlsSecret=tls,storageClass=fast,backups.mode={mode}"
        namespace.upgrade(values, release=mode)
    assert namespace.get("service/archive")["spec"]["selector"] == {"app": "archive"}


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


def test_neither_a_low_pod_count_nor_an_adoption_deletes_members(namespace: Namespace) -> None:
    values = "password=x,replicas=0"
    namespace.kubectl("run", "shoal-1", "--image=shoal")
    assert "delete the pod shoal-1" in namespace.upgrade(f"{values},shards=1", fails=True)
    namespace.upgrade(f"{values},shards=3")
    assert "--set pods=3" in namespace.upgrade(f"{values},shards=1,pods=1", fails=True)


def test_a_single_member_is_deleted_only_if_a_spare_can_replace_it(namespace: Namespace) -> None:
    namespace.upgrade("password=x,shards=3")
    assert "--set pods=6" in namespace.upgrade("password=x,shards=2,pods=5", fails=True), "no spare yet"
    namespace.upgrade("password=x,shards=2,pods=6")
    namespace.upgrade("password=x,shards=2,pods=5")
    namespace.upgrade("password=x,shards=2,replicas=0,pods=5")
    assert "--set pods=5" in namespace.upgrade("password=x,shards=2,replicas=0,pods=4", fails=True)
