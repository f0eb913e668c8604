"""The page of each kind of cluster, and a page that other hosts can open."""

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from ctl.machines.execute.record import DeployedCluster
from ctl.machines.plan import Machine, Setup
from programs import program
from shoal.testing import Cluster, Tls
from waiting import wait_until

pytestmark = pytest.mark.slow


def change(browser: Any, title: str, **fields: str) -> None:
    browser.choose(**fields)
    browser.click("Show the plan")
    browser.shows("#plan", title, "Do this")
    browser.click("Do this")
    browser.until("document.querySelector('#plan .good, #plan .bad')")
    assert f"Done: {title}" in browser.text("#plan")


def test_a_durable_cluster_fails_over_grows_and_shrinks(
    ctl: Any, free_run: Callable[[int], int], browser: Any, dashboard: Callable[..., str]
) -> None:
    port = free_run(6)
    ctl(
        "create",
        f"--base-port={port}",
        "--nodes=3",
        "--replicas=2",
        "--timeout=120",
    )
    browser.open(dashboard("--dir", str(ctl.directory), "--interval", "0.2", "--allow-changes"))
    browser.shows("#totals", "mode\ndurable")
    wait_until(lambda: browser.column("In sync") == ["yes"] * 3)
    change(browser, f"promote 127.0.0.1:{port + 1}", verb="failover", node=f"127.0.0.1:{port + 1}")
    wait_until(lambda: browser.column("Node")[0] == f"127.0.0.1:{port + 1}")
    change(browser, "add a shard", verb="add-shard")
    wait_until(lambda: browser.column("Slots").count("8,192") == 2)
    change(browser, "remove the shard", verb="remove-shard", node=f"127.0.0.1:{port + 3}")
    wait_until(lambda: browser.column("Slots") == ["16,384", "", ""])
    browser.choose(verb="failover", node=f"127.0.0.1:{port + 2}")
    ctl("stop", str(port + 2))
    browser.until("wish.elements.node.value === ''")
    wait_until(lambda: browser.column("In sync") == ["yes", "yes", "no"])


def test_a_valkey_cluster(ctl: Any, create: Any, browser: Any, dashboard: Callable[..., str]) -> None:
    port = create(2, 1, "--server", program("valkey-9/valkey-server"))
    browser.open(
        dashboard("--dir", str(ctl.directory), "--interval", "0.2", "--allow-changes", "--show-values")
    )
    browser.shows("#totals", "mode\ncache", "keys\n1")
    browser.until("document.querySelector('#audit').textContent.includes('keeps no audit log')")
    assert (browser.column("State"), browser.column("In sync")) == (["ok", "ok"], ["", ""])
    change(browser, f"promote 127.0.0.1:{port + 1}", verb="failover", node=f"127.0.0.1:{port + 1}")
    browser.shows("#events", f":{port + 1} is a primary")
    browser.run("location.hash = 'keys?key=a'")
    browser.shows("#key", "kept")


def test_a_deployed_cluster(
    certificates: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    browser: Any,
    dashboard: Callable[..., str],
) -> None:
    """Only the record is made up, so nothing here may need ssh."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    tls = Tls(*(certificates / name for name in ("ca.crt", "node.crt", "node.key")))
    with Cluster(
        shards=2, replicas=0, tls=tls, config={"tls-auth-clients": "no", "requirepass": "secret"}
    ) as cluster:
        machine = Machine("127.0.0.1", "127.0.0.1", tuple(node.port for node in cluster.nodes))
        shutil.copy(
            certificates / "ca.crt",
            DeployedCluster("main", "secret", Setup(), (machine,), True).save().authority,
        )
        browser.open(dashboard("--cluster", "main", "--interval", "0.2", "--allow-changes"))
        browser.choose(verb="remove-shard", node=cluster.nodes[1].address)
        browser.click("Show the plan")
        browser.shows("#plan", "The data files of", "ctl cluster remove-shard --cluster main")
        change(browser, "set timeout 500", verb="set-config", name="timeout", value="500")


def test_a_page_for_other_hosts(
    ctl: Any, create: Any, certificates: Path, browser: Any, dashboard: Callable[..., str]
) -> None:
    create(1, 0)
    files = (f"--page-cert={certificates / 'node.crt'}", f"--page-key={certificates / 'node.key'}")
    public = ("--listen", "0.0.0.0", "--page-password", "geheim", *files)
    url = urlsplit(dashboard("--dir", str(ctl.directory), "--allow-changes", *public))
    browser.devtools("Security.setIgnoreCertificateErrors", ignore=True)
    browser.open(
        f"https://shoal:geheim@127.0.0.1:{url.port}{url.path}"
    )  # as if typed at the browser's prompt
    browser.open(f"https://127.0.0.1:{url.port}{url.path}")
    change(browser, "set timeout 500", verb="set-config", name="timeout", value="500")
