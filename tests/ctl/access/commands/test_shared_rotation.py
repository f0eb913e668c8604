"""`rotate-password` in a cluster that shares its users: nodes that are down, spare or read-only."""

import subprocess
from pathlib import Path
from typing import Any

import pytest
from redis import Redis

from applications import takes
from shoal.testing import Cluster
from small_clusters import Create, kill_command, send
from verbs import begun
from waiting import wait_until

pytestmark = pytest.mark.guarantee


def test_both_passwords_outlast_a_restart_during_the_wait(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    ctl("call", "ACL", "SETUSER", "app", "on", ">old", "+@all")
    conf = ctl.directory / str(port) / "node.conf"
    kept = conf.rename(conf.with_suffix(".kept"))
    conf.mkdir()
    with Redis(port=port, username="app", password="old") as client:
        client.ping()
        options = f"--addr=127.0.0.1:{port}", "--wait=100ms", "--yes"
        assert "both work" in ctl("rotate-password", "app", *options, SHOAL_NEW_PASSWORD="new", status=1)
    conf.rmdir()
    kept.rename(conf)
    subprocess.run(["sh", "-c", kill_command(port)], check=True)
    ctl("start")
    assert send(port, "AUTH app old", "AUTH app new")


def test_a_rotation_ends_although_a_node_cannot_save_the_shared_users(ctl: Any, create: Create) -> None:
    port = create(2, 1)
    (ctl.directory / str(port + 1) / "nodes.conf.settings").mkdir()
    ctl("call", "ACL", "SETUSER", "app", "on", ">old", status=1)
    assert "it cannot save" in ctl(
        "rotate-password", "app", "--quiet-for=0", "--yes", SHOAL_NEW_PASSWORD="new"
    )


@pytest.mark.parametrize("others_run", [pytest.param(True, marks=pytest.mark.slow), False])
def test_a_node_that_was_stopped_works_after_a_rotation(ctl: Any, create: Create, others_run: bool) -> None:
    port = create(2, 1, "--password=old-secret", "--node-option=masterauth=old-secret")
    ctl("stop", str(port + 1))
    said = ctl("rotate-password", "--quiet-for=0", "--yes", SHOAL_NEW_PASSWORD="new")
    assert f"127.0.0.1:{port + 1} does not answer, and will get the change later" in " ".join(said.split())
    if not others_run:
        ctl("stop")
    ctl("start")
    assert [takes(port + 1, each) for each in ("old-secret", "new")] == [False, True]
    ctl("add-node", "--replica", "--yes")
    ctl("stop")
    assert not [conf for conf in ctl.directory.glob("*/node.conf") if "old-secret" in conf.read_text()]


@pytest.mark.slow
def test_a_spare_of_the_autopilot_gets_the_new_password(ctl: Any, tmp_path: Path) -> None:
    with Cluster(shards=1, replicas=0, config={"requirepass": "old"}) as cluster:
        member, spare = cluster.nodes[0], cluster.start_node()
        (spec := tmp_path / "spec.toml").write_text(f'nodes = ["{member.address}", "{spare.address}"]\n')
        with begun(ctl, "autopilot", str(spec), "--yes", SHOAL_PASSWORD="old") as autopilot:
            with Redis(port=member.port, password="old") as client:
                wait_until(lambda: spare.address in str(client.client_list()), "it names its spare")
            where = f"--addr={member.address}", "--quiet-for=0", "--yes"
            with begun(
                ctl, "rotate-password", *where, SHOAL_PASSWORD="old", SHOAL_NEW_PASSWORD="new"
            ) as rotation:
                rotation.wait_for("the old password: ")
                autopilot.terminate()
                autopilot.finish(status=None)
                rotation.finish()
        assert [takes(spare.port, each) for each in ("old", "new")] == [False, True]
