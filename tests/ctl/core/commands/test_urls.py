"""URLs in place of addresses: they log in, and their passwords are never shown."""

from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pytest
from redis import Redis

PASSWORD = "hunter2/@:,"
ENCODED = quote(PASSWORD, safe="")


@pytest.fixture(scope="module")
def locked(shared_ctl: Any, free_run: Callable[[int], int]) -> Any:
    """Two primaries with a password."""
    size = ("--nodes", "2", "--replicas", "0", "--base-port", str(free_run(2)))
    shared_ctl("create", *size, "--node-option", f"requirepass={PASSWORD}")
    shared_ctl("call", "ACL", "SETUSER", "ops", "on", ">of-ops", "~*", "+@all")
    return shared_ctl


def urls(cluster: Any) -> list[str]:
    return [f"redis://:{ENCODED}@{address}" for address in cluster.cluster.addresses]


def test_a_url_selects_the_cluster_and_logs_in(locked: Any, ctl: Any) -> None:
    first, second = urls(locked)
    address = locked.cluster.addresses[0]
    assert "cluster ok" not in ctl("status", "--addr", f"redis://{address}", status=3)
    for said in (
        ctl("status", "--addr", first),
        ctl("status", "--addr", f"{first}/0,{second.replace('redis', 'valkey')}"),
        ctl("status", first),
        ctl("status", f"redis://:{PASSWORD}@{address},{address}"),
        ctl("status", SHOAL_ADDR=first),
        ctl("status", first, SHOAL_PASSWORD="stale"),
        ctl("status", "--password", PASSWORD, SHOAL_ADDR=f"redis://:stale@{address}"),
    ):
        assert "2 primaries" in said
        assert "hunter2" not in said
    assert ctl("call", "ACL", "WHOAMI", "--addr", f"redis://ops:of-ops@{address}").count("ops") == 2


def test_the_password_of_an_unused_url_is_not_sent_elsewhere(locked: Any) -> None:
    unused = "redis://:other@127.0.0.1:1"
    assert "2 primaries" in locked("status", "--dir", str(locked.directory), SHOAL_ADDR=unused)
    assert "2 primaries" in locked("status", urls(locked)[0], SHOAL_ADDR=unused)


def test_a_url_names_a_node(locked: Any, tmp_path: Path) -> None:
    first, second = urls(locked)
    plan = tmp_path / "plan.json"
    assert locked("call", "--node", second, "PING").strip() == "PONG"
    for said in (
        locked("explain", second),
        locked("explain", "--node", second),
        locked("logs", second, "--json"),
        locked("add-node", second),
        locked("remove-node", second, "--dry-run", status=None),
        locked("rebalance", "--weight", f"{second}=2", "--dry-run"),
        locked("reshard", "--from", first, "--to", second, "--slots", "1", "--out", str(plan)),
        plan.read_text(),
    ):
        assert str(locked.cluster.nodes[1].port) in said
        assert "no node" not in said
        assert "hunter2" not in said


def test_import_takes_the_login_and_the_database_from_a_url(
    locked: Any, start_redis: Callable[..., Any]
) -> None:
    source = start_redis("--requirepass", "of-source", "--repl-diskless-sync-delay", "0")
    for db in (0, 3):
        with Redis(source.host, source.port, db, "of-source") as client:
            client.set(f"from:{db}", 1)
    said = locked("import", f"redis://:of-source@{source.address}/3", "--addr", urls(locked)[0], "--yes")
    assert "of-source" not in said
    assert [key for keys in locked.json("call", "KEYS", "*").values() for key in keys] == ["from:3"]


def test_a_url_of_a_sentinel_has_the_password_of_the_sentinels(
    watched: Any, free_run: Callable[[int], int]
) -> None:
    port = free_run(1)
    size = ("--replicas", "0", "--sentinels", "1", "--base-port", str(free_run(1)))
    watched("create", *size, "--sentinel-port", str(port), "--password", "shared")
    assert "mymaster" in watched("status", f"redis://:shared@127.0.0.1:{port}")
    with Redis("127.0.0.1", port, password="shared") as sentinel:
        sentinel.execute_command("ACL", "SETUSER", "ops", "on", ">own", "+@all")
    own = f"redis://ops:own@127.0.0.1:{port}"
    assert "mymaster" in watched("status", "--password", "shared", SHOAL_SENTINELS=own)


@pytest.mark.parametrize(
    "url",
    [
        "redis://:hunter2@127.0.0.1:port",
        "redis://:hunter2@127.0.0.1:99999",
        "redis://:hunter2@",
        "redis://:hunter2",
        "redis://ops:hunter2",
        "redis://:hunter2@[::1",
        "redis://ops:1,hunter2,b@127.0.0.1:x",
        "redis://:a hunter2@127.0.0.1:x",
        "redis://127.0.0.1:1?password=hunter2",
        "redis://:hunter2@127.0.0.1:1/x",
        "redis:/:hunter2@127.0.0.1:1",
        "redis//:hunter2@127.0.0.1:1",
        "https://ops:hunter2@127.0.0.1:1",
        ":hunter2@127.0.0.1:1",
    ],
)
def test_a_malformed_url_is_refused_without_being_shown(locked: Any, watched: Any, url: str) -> None:
    for said in (
        locked("status", "--addr", url, status=2),
        locked("status", "--json", url, status=2),
        locked("status", SHOAL_ADDR=url, status=2),
        locked("create", url, status=2),
        locked("failover", url, status=2),
        locked("stop", url, status=2),
        locked("rebalance", "--weight", f"{url}=1", status=2),
        locked("import", url, status=2),
        watched("status", SHOAL_SENTINELS=url, status=2),
    ):
        assert "URL" in said
        assert "hunter2" not in said


def test_a_url_in_the_wrong_place_is_not_shown(locked: Any) -> None:
    url = "redis://:hunter2@127.0.0.1:1"
    for arguments in ([url], ["fix", url], ["restore", url], ["status", "--dir", url], ["set-config", url]):
        assert "hunter2" not in locked(*arguments, status=None)


def test_urls_that_cannot_be_followed_are_refused(locked: Any) -> None:
    first, second = urls(locked)
    assert "database 0" in locked("call", "DBSIZE", "--addr", f"{first}/3", status=2)
    assert "differ" in locked("status", first, second.replace("hunter2", "other"), status=2)
    assert "differ" in locked("status", first, second.replace("redis:", "rediss:"), status=2)
