"""Users and shared settings in backups and archives, and `restore --users-and-settings`."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from archiving import Archiver, as_argument
from ctl.backup.execute.files import read_manifest
from ctl.backup.plan.backup import Settings
from programs import server_program
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.costly

FORMATS = Path(__file__).parents[3] / "fixtures" / "formats"
OPTION = "--users-and-settings"
ALICE = ("alice", "on", ">wonderland", b"~caf\xe9:*", "+@read", "(~log:* +set)")
ADMIN = ("admin", "on", ">root-secret", "~*", "&*", "+@all")
AS_ADMIN = ("--user", "admin", "--password", "root-secret")


@pytest.fixture
def source() -> Iterator[Cluster]:
    with Cluster(shards=2, replicas=0) as cluster:
        cluster.primary_of("a").call("SET", "a", "kept")
        share(cluster, "ACL", "SETUSER", *ALICE)
        yield cluster


@pytest.fixture
def target() -> Iterator[Cluster]:
    with Cluster(shards=1, replicas=1) as cluster:
        yield cluster


def share(cluster: Cluster, *command: Any) -> None:
    cluster.nodes[0].call("CLUSTER", "SHARE", *command)


def users(cluster: Cluster) -> list[list[bytes]]:
    return [sorted(node.call("ACL", "USERS")) for node in cluster.nodes]


def values(cluster: Cluster, name: str) -> set[bytes]:
    return {node.call("CONFIG", "GET", name)[1] for node in cluster.nodes}


class Verbs:
    def __init__(self, ctl: Any, folder: Path) -> None:
        self._ctl, self.folder = ctl, folder

    def backup(self, cluster: Cluster, *options: str) -> str:
        return self._run("backup", cluster, *options, status=0)

    def restore(self, cluster: Cluster, *options: str, status: int = 0) -> str:
        return self._run("restore", cluster, "--yes", *options, status=status)

    def _run(self, verb: str, cluster: Cluster, *options: str, status: int) -> str:
        said = self._ctl(verb, str(self.folder), "--addr", cluster.nodes[0].address, *options, status=status)
        return " ".join(said.split())


@pytest.fixture
def verbs(ctl: Any, tmp_path: Path) -> Verbs:
    return Verbs(ctl, tmp_path / "backup")


@pytest.mark.guarantee
def test_they_come_back_only_on_request_and_outlast_a_restart(
    source: Cluster, target: Cluster, verbs: Verbs
) -> None:
    share(source, "CONFIG", "SET", "maxmemory", "100mb", "timeout", "77", "min-replicas-to-write", "5")
    source.nodes[0].call("CONFIG", "SET", "timeout", "1000", "hz", "33")
    share(target, "ACL", "SETUSER", "bob", "on")
    share(target, "ACL", "SETUSER", "alice", "on", ">other", "+@all")
    verbs.backup(source)

    assert f"only {OPTION} restores. These are missing or different here: alice." in verbs.restore(target)
    plan = verbs.restore(target, OPTION, "--replace", "--dry-run")
    assert "users to add or replace: alice settings to change: maxmemory 104857600, timeout 77" in plan
    assert "keeps the users that the backup lacks: bob." in plan
    assert "may not suit this cluster: min-replicas-to-write 5." in plan
    alice = source.nodes[0].call("ACL", "GETUSER", "alice")
    assert values(target, "timeout") == {b"0"}
    assert target.nodes[0].call("ACL", "GETUSER", "alice") != alice

    assert "1 ACL user copied, 2 settings changed" in verbs.restore(target, OPTION, "--replace")
    target.nodes[1].restart()
    assert [node.call("ACL", "GETUSER", "alice") for node in target.nodes] == [alice, alice]
    assert users(target) == [[b"alice", b"bob", b"default"]] * 2
    assert [values(target, name) for name in ("timeout", "hz", "min-replicas-to-write")] == [
        {b"77"},
        {b"10"},
        {b"0"},
    ]


@pytest.mark.guarantee
def test_the_files_are_private_and_have_no_secrets(source: Cluster, verbs: Verbs) -> None:
    share(source, "CONFIG", "SET", "masterauth", "hush-1", "tls-key-file-pass", "hush-2", "timeout", "77")
    share(source, "CONFIG", "SET", "requirepass", "hush-3")
    printed = verbs.backup(source, "--password", "hush-3", "--json")
    assert ("+@read" in printed, sorted(json.loads(printed)["users"])) == (False, ["alice", "default"])
    manifest = verbs.folder / "manifest.json"
    assert {path.stat().st_mode & 0o777 for path in verbs.folder.iterdir()} == {0o600}
    assert not [secret for secret in ("hush", "wonderland") if secret in manifest.read_text()]
    saved = Settings.decode(read_manifest(verbs.folder).settings)
    assert (sorted(saved.users), saved.directives) == (["alice", "default"], {"timeout": "77"})
    manifest.write_text(manifest.read_text().replace("+@read", "+@all"))
    assert "checksum does not match" in verbs.restore(source, OPTION, status=1)


def test_the_login_of_ctl_is_kept(source: Cluster, target: Cluster, verbs: Verbs) -> None:
    share(source, "CONFIG", "SET", "requirepass", "former")
    verbs.backup(source, "--password", "former")
    assert "The user default keeps its present password" in verbs.restore(target, OPTION)
    share(target, "ACL", "SETUSER", *ADMIN)
    assert json.loads(verbs.restore(target, OPTION, "--replace", "--json", *AS_ADMIN))["users"] == ["default"]
    for node in target.nodes:
        with Redis(node.host, node.port, password="former") as client:
            assert client.acl_whoami() == "default"
            assert "nopass" not in client.acl_getuser("default")["flags"]


@pytest.mark.slow
@pytest.mark.parametrize("limit", [1_000, 1 << 60])
def test_a_limit_that_would_evict_or_exceeds_the_machine_is_left_out(
    source: Cluster, target: Cluster, verbs: Verbs, limit: int
) -> None:
    share(source, "CONFIG", "SET", "maxmemory", limit)
    share(target, "CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    verbs.backup(source)
    assert f"maxmemory {limit}: nodes use" in verbs.restore(target, OPTION, status=1)
    assert values(target, "maxmemory") == {b"0"}
    assert target.primary_of("a").call("GET", "a") == b"kept"
    assert users(target) == [[b"alice", b"default"]] * 2


def test_a_percentage_that_the_cluster_still_has_is_not_replaced(source: Cluster, verbs: Verbs) -> None:
    share(source, "CONFIG", "SET", "maxmemory", "50%")
    verbs.backup(source)
    assert "settings to change: none" in verbs.restore(source, OPTION, "--replace")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("denied", "lacks"),
    [
        ("acl|list", "has no users"),
        ("cluster|shared", "lacks the shared"),
        ("config|get", "lacks the shared"),
    ],
)
def test_a_backup_says_what_it_may_not_read(source: Cluster, verbs: Verbs, denied: str, lacks: str) -> None:
    share(source, "CONFIG", "SET", "timeout", "77")
    share(source, "ACL", "SETUSER", *ADMIN, f"-{denied}")
    assert f"The backup {lacks}" in verbs.backup(source, *AS_ADMIN)


@pytest.mark.slow
@pytest.mark.parametrize("denied", ["acl|setuser", "cluster|share", "cluster|shared", "config|set"])
def test_a_missing_permission_stops_the_restore_before_any_key(
    source: Cluster, target: Cluster, verbs: Verbs, denied: str
) -> None:
    verbs.backup(source)
    share(target, "ACL", "SETUSER", *ADMIN, f"-{denied}")
    said = verbs.restore(target, OPTION, *AS_ADMIN, status=1)
    assert denied.replace("|", " ").upper() in said or denied in said
    assert target.nodes[0].call("DBSIZE") == 0


@pytest.mark.parametrize(("kind", "options"), [("backup", ()), ("archive", ("--at", "latest"))])
def test_an_earlier_format_has_none(
    target: Cluster, verbs: Verbs, kind: str, options: tuple[str, ...]
) -> None:
    shutil.copytree(FORMATS / "e2f0ad68" / kind, verbs.folder)
    said = verbs.restore(target, OPTION, "--db", "0:0", *options, status=1)
    assert "the backup has no users or settings" in said
    assert target.nodes[0].call("DBSIZE") == 0


def test_the_users_of_redis_are_restored_into_shoal(target: Cluster, verbs: Verbs) -> None:
    config = {"repl-diskless-sync-delay": 0}
    with Cluster(shards=1, replicas=0, server=server_program("redis-server"), config=config) as redis:
        redis.nodes[0].call("ACL", "SETUSER", *ALICE)
        assert "lacks" not in verbs.backup(redis)
        assert "only Shoal has" in verbs.restore(redis, OPTION, status=1)
    verbs.restore(target, OPTION)
    assert [node.call("AUTH", "alice", "wonderland") for node in target.nodes] == [b"OK"] * 2


@pytest.mark.slow
def test_an_archive_has_those_of_each_time(source: Cluster, target: Cluster, verbs: Verbs) -> None:
    with Archiver(verbs.folder, "--addr", source.nodes[0].address) as archiver:
        before = archiver.moment()
        share(source, "ACL", "DELUSER", "alice")
        share(source, "ACL", "SETUSER", "bob", "on")
        share(source, "CONFIG", "SET", "timeout", "77")
        wait_until(
            lambda: any(isinstance(each, Settings) and each.directives for each in archiver.records()),
            "the archiver sees the change",
        )
        after = archiver.moment()
    verbs.restore(target, OPTION, "--at", as_argument(after))
    assert (users(target), values(target, "timeout")) == ([[b"bob", b"default"]] * 2, {b"77"})
    said = verbs.restore(target, OPTION, "--replace", "--at", as_argument(before))
    assert "users to add or replace: alice settings to change: none" in said
    assert users(target) == [[b"alice", b"bob", b"default"]] * 2
