"""A certificate that expires soon shows in `doctor` and in the metrics."""

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import trustme

from shoal.testing import Cluster, Tls


def test_it_is_reported_until_the_node_has_loaded_a_new_one(
    ctl: Any, free_port: Callable[[], int], tmp_path: Path
) -> None:
    authority, ca, pem, port = trustme.CA(), tmp_path / "ca.crt", tmp_path / "node.pem", free_port()
    authority.cert_pem.write_to_path(ca)

    def issue(days: float) -> None:
        issued = authority.issue_cert("127.0.0.1", not_after=datetime.now(UTC) + timedelta(days=days))
        issued.private_key_and_cert_chain_pem.write_to_path(pem)

    def findings() -> list[tuple[str, str]]:
        tls = ("--tls", f"--cacert={ca}", f"--cert={pem}", f"--key={pem}")
        found = ctl.json("doctor", node.address, *tls, "--sample=0", status=1)["findings"]
        return [(each["severity"], each["text"]) for each in found if each["code"] == "certificate-expiry"]

    def days_left() -> dict[str, int]:
        with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as page:
            found = re.findall(r'tls_cert_expires_in_seconds{cert="(\w+)"} (\d+)', page.read().decode())
        return {name: int(seconds) // 86_400 for name, seconds in found}

    issue(3.2)
    with Cluster(shards=1, replicas=0, tls=Tls(ca, pem, pem), config={"metrics-port": port}) as cluster:
        [node] = cluster.nodes
        issue(90.2)
        [(severity, text)] = findings()
        assert severity == "warning"
        assert text.startswith(f"the certificate of {node.address} expires in 3")
        assert days_left().keys() == {"server", "ca"}
        assert days_left()["server"] == 3
        node.call("CONFIG", "SET", "tls-cert-file", str(pem.copy(tmp_path / "new.pem")))
        assert findings() == []
        assert days_left()["server"] == 90
