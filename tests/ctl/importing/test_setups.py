"""Imports between clusters with TLS and durable writes."""

from pathlib import Path
from typing import Any

import pytest

from ctl.importing.execute.live import SyncSession
from live_imports import SYNC_AT_ONCE, Import, started
from shoal import testing

pytestmark = pytest.mark.costly

DURABLE = {
    **SYNC_AT_ONCE, "cluster-node-timeout": 60_000,
    "min-replicas-to-acknowledge": 1, "min-replicas-acknowledge-timeout": 60_000,
}  # fmt: skip


@pytest.fixture(autouse=True)
def _state_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


@pytest.mark.slow
def test_every_mode_works_with_tls_and_durable_writes(
    ctl: Any, certificates: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tls = testing.Tls(*(str(certificates / name) for name in ("ca.crt", "node.crt", "node.key")))
    one, two = (testing.Cluster(shards=1, replicas=1, tls=tls, config=DURABLE) for _ in range(2))
    cut_over = SyncSession.cut_over

    async def after_writes(*args: Any) -> None:
        for line in ("INCR {a}1", "COPY {a}1 {a}2", "CLIENT KILL TYPE replica"):
            source.call(*line.split())
        await cut_over(*args)

    monkeypatch.setattr(SyncSession, "cut_over", after_writes)
    with one, two:
        source, target = one.primaries[0], two.primaries[0]
        files = ("--cacert", tls.ca_cert, "--cert", tls.cert, "--key", tls.key)
        both = (source.address, "--source-tls", "--addr", target.address, "--tls", *files)
        ctl("import", *both, "--cutover", "--dry-run")
        for way in ((), ("--scan",), ("--cutover",)):
            source.call("INCR", "{a}1")
            ctl("verify", *both, status=1)
            ctl("import", *both, "--yes", "--replace", *way)
            ctl("verify", *both)
        assert int(target.call("GET", "{a}2")) == 4
        ctl("import", *both, "--reopen", "--yes")
        one.settle()  # the link of its replica was killed too
        assert source.call("INCR", "{a}1") == 5


@pytest.mark.guarantee
def test_an_import_does_not_confirm_the_writes_of_a_durable_source() -> None:
    """It cannot take over, so a failover would lose them."""
    one, two = testing.Cluster(shards=1, replicas=1, config=DURABLE), testing.Cluster(shards=1, replicas=0)
    with started(one) as source, started(two) as target, Import(source.address, target, "--live") as running:
        running.catch_up(source)
        [primary] = source.primaries()
        primary.call("CONFIG", "SET", "min-replicas-acknowledge-timeout", 1500)
        next(node for node in source.nodes if node is not primary).server.pause()
        assert "UNCONFIRMED" in str(primary.ask_unchecked([["SET", "k", "v"]]))
        assert primary.call("WAIT", 1, 1) == 0
