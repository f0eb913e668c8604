"""The Kubernetes manifests, as shipped or as Helm renders them, and what a kubelet makes of a container."""

import os
import re
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from programs import program

ROOT = Path(__file__).parents[2]
CHART = ROOT / "deploy" / "chart"
SHIPPED = ROOT / "deploy" / "kubernetes"
PASSWORD = "two words"
ZONE = "metadata.labels['topology.kubernetes.io/zone']"


def by_kind(text: str) -> dict[str, Any]:
    """The objects by "Kind/name", and the last of each kind by "Kind"."""
    found = {}
    for each in yaml.safe_load_all(text):
        found[each["kind"]] = found[f"{each['kind']}/{each['metadata']['name']}"] = each
    return found


def shipped(name: str = "shoal.yaml") -> dict[str, Any]:
    return by_kind((SHIPPED / name).read_text())


def run_tool(name: str, *words: str | Path, home: Path | None = None, fails: bool = False) -> str:
    """Runs helm or kubectl, with `home`/kubeconfig or none. Returns its output, or the expected error."""
    variables = (
        {"HOME": str(home), "KUBECONFIG": str(home / "kubeconfig")} if home else {"KUBECONFIG": os.devnull}
    )
    command = [program(f"kubernetes/{name}"), *words]
    done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
    assert bool(done.returncode) == fails, done.stdout + done.stderr
    assert "PodSecurity" not in done.stderr, done.stderr
    return done.stderr if fails else done.stdout


def rendered(values: str, *options: str) -> dict[str, Any]:
    """`values` is the argument of --set."""
    values = f"password={PASSWORD},{values}"
    return by_kind(run_tool("helm", "template", "shoal", CHART, "--set", values, *options))


def pod_template(manifest: Mapping[str, Any]) -> Any:
    return manifest["spec"].get("jobTemplate", manifest)["spec"]["template"]


def container(manifest: Mapping[str, Any]) -> Any:
    [only] = pod_template(manifest)["spec"]["containers"]
    return only


def size_bytes(quantity: str) -> int:
    return int(quantity[:-2]) << {"Mi": 20, "Gi": 30}[quantity[-2:]]


def memory_bytes(manifest: Mapping[str, Any], kind: str = "limits") -> int:
    return size_bytes(container(manifest)["resources"][kind]["memory"])


def volume_bytes(manifest: Mapping[str, Any]) -> int:
    """Of a claim, or of each pod of a StatefulSet."""
    [claim] = manifest["spec"].get("volumeClaimTemplates", [manifest])
    return size_bytes(claim["spec"]["resources"]["requests"]["storage"])


def environment(node: Mapping[str, Any], name: str, address: str, zone: str = "") -> dict[str, str]:
    """As the engine fills it in."""
    fields = {"status.podIP": address, "metadata.name": name, "metadata.namespace": "default", ZONE: zone}

    def value(variable: Mapping[str, Any]) -> str:
        if "value" in variable:
            return str(variable["value"])
        source = variable["valueFrom"]
        return fields[source["fieldRef"]["fieldPath"]] if "fieldRef" in source else PASSWORD

    return {variable["name"]: value(variable) for variable in node["env"]}


def substituted(words: list[str], variables: Mapping[str, str]) -> list[str]:
    """Expands `$(NAME)` and `$$` as a kubelet does, but an unknown name raises KeyError."""

    def expanded(found: re.Match[str]) -> str:
        return variables[found[1]] if found[1] else "$"

    return [re.sub(r"\$\$|\$\((\w+)\)", expanded, word) for word in words]
