"""The manifests' sizes, scaled down, on a node full of hashes: their files are larger than their memory."""

import subprocess
import sys
from pathlib import Path

import pytest
import redis
from click.testing import CliRunner

from ctl.backup.execute.restore import trial
from ctl.cli import cli
from ctl.local.execute import cluster as local
from manifests import memory_bytes, shipped, volume_bytes
from shoal.testing import Cluster
from waiting import wait_until

pytestmark = pytest.mark.costly

SCALE = 256
BATCH = 500
WRITE_SESSIONS = """
for n = ARGV[1], ARGV[1] + ARGV[2] - 1 do
    redis.call('HSET', '{s}:' .. n, 'user_id', 'u' .. n, 'csrf_token', redis.sha1hex(n):sub(9),
        'created_at', 1767225600, 'last_seen', 1767225600 + n, 'ip_address', '203.0.113.57',
        'locale', 'en-US', 'role', 'member', 'theme', 'dark', 'cart_items', 3, 'logged_in', 1)
end
"""


def write_sessions(client: redis.Redis, first: int) -> None:
    client.eval(WRITE_SESSIONS, 1, "{s}", first, BATCH)


def fill(client: redis.Redis) -> int:
    """Adds sessions for 80 % of a pod's memory, and returns their number."""
    full = client.info("memory")["used_memory"] + 0.8 * memory_bytes(shipped()["StatefulSet"]) / SCALE
    count = 0
    while client.info("memory")["used_memory"] < full:
        write_sessions(client, count)
        count += BATCH
    return count


@pytest.mark.parametrize(
    ("file", "kind"),
    [("shoal.yaml", "StatefulSet"), ("backup.yaml", "CronJob"), ("archive.yaml", "Deployment")],
)
def test_pods_that_hold_data_request_all_their_memory(file: str, kind: str) -> None:
    """A machine that is short of memory first evicts the pods that use more than they requested."""
    manifest = shipped(file)[kind]
    assert memory_bytes(manifest, "requests") == memory_bytes(manifest)


@pytest.mark.slow
def test_the_volume_holds_a_full_node_that_is_overwritten_twice(
    tmp_path: Path, private_network: list[str]
) -> None:
    script = f"""
        mkdir data; mount -t tmpfs -o size={volume_bytes(shipped()["StatefulSet"]) // SCALE} volume data
        exec "$0" --dir data --port 0 --unixsocket "$PWD/s" --logfile "$PWD/log" --appendonly yes \
            --auto-aof-rewrite-min-size {(64 << 20) // SCALE}
    """
    command = [*private_network, "sh", "-ec", script, str(Path(sys.executable).with_name("shoal-node"))]
    client = redis.Redis(unix_socket_path=str(tmp_path / "s"))
    with subprocess.Popen(command, cwd=tmp_path) as node, client:
        try:
            wait_until(client.ping, not_yet=redis.ConnectionError)
            count = fill(client)
            for _ in range(2):
                client.save()
                for first in range(0, count, BATCH):
                    write_sessions(client, first)
                    wait_until(lambda: not is_rewrite_behind(client), "the rewrite has ended")
            assert client.delete("{s}:0") == 1
            assert "No space left" not in (tmp_path / "log").read_text()
        finally:
            node.kill()


def is_rewrite_behind(client: redis.Redis) -> bool:
    """Whether a whole copy of the data was written since a rewrite was due. Delays do not scale down."""
    info = client.info("persistence")
    return bool(
        info["aof_last_bgrewrite_status"] == "ok" and info["aof_current_size"] > 3 * info["aof_base_size"]
    )


@pytest.mark.slow
def test_the_backup_job_has_the_memory_to_test_a_full_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    processes_bytes = 256 << 20
    free = (memory_bytes(shipped("backup.yaml")["CronJob"]) - processes_bytes) // SCALE
    monkeypatch.setattr("ctl.backup.execute.restore.trial.free_bytes", lambda: free)
    with Cluster(shards=1, replicas=0) as cluster, redis.Redis("127.0.0.1", cluster.nodes[0].port) as client:
        backup = ["cluster", "backup", str(tmp_path), "--keep-last", "1", "--test-restore"]
        backup += ["--addr", f"127.0.0.1:{cluster.nodes[0].port}"]
        fill(client)
        result = CliRunner().invoke(cli, backup)
        assert result.exit_code == 0, result.output

        client.flushall()
        client.set("small in a file", bytes(free))
        assert "a restore cannot be tested here" in CliRunner().invoke(cli, backup).output


@pytest.mark.slow
@pytest.mark.parametrize("setting", ["yes", "no"])
def test_temporary_nodes_compress_strings_if_the_cluster_has(
    setting: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Their memory is predicted from the cluster's."""
    compressing: list[bool] = []
    commands: set[str] = set()
    end = trial._end

    async def inspect_and_end(home: Path) -> None:
        nodes = local.load(home)
        assert nodes is not None
        for node in nodes.nodes:
            with redis.Redis("127.0.0.1", node.port, password=nodes.credentials.password) as each:
                compressing.append(bool(each.info("memory").get("compression_enabled")))
                commands.update(each.info("commandstats"))
        await end(home)

    with Cluster(shards=1, replicas=0) as cluster, redis.Redis("127.0.0.1", cluster.nodes[0].port) as client:
        monkeypatch.setattr(trial, "_end", inspect_and_end)
        monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
        client.config_set("string-compression", "yes")
        client.set("page", bytes(range(256)))
        client.mset({f"{{page}}{number}": bytes(range(256)) * 8 for number in range(500)})
        wait_until(lambda: client.info("memory")["compressed_strings"], "strings are compressed")
        client.config_set("string-compression", setting)
        where = [str(tmp_path / "backup"), "--addr", f"127.0.0.1:{cluster.nodes[0].port}"]
        for verb in (["backup", "--test-restore"], ["verify"]):
            result = CliRunner().invoke(cli, ["cluster", *verb, *where])
            assert result.exit_code == 0, result.output
    assert compressing == [True] * 3
    assert "cmdstat_restore" in commands, "SET would outrun the compression"
