"""`rotate-password` in a cluster that shares its users, on nodes that cannot write a file."""

from __future__ import annotations

import subprocess
from typing import Any

from redis import Redis

from small_clusters import Create, kill_command, send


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


def test_a_rotation_says_that_a_user_who_differs_is_not_shared(ctl: Any, create: Create) -> None:
    port = create(2, 1)
    ctl("call", "ACL", "SETUSER", "app", "on", ">old")
    send(port + 1, "ACL SETUSER app +get")
    output = ctl("rotate-password", "app", "--quiet-for=0", "--yes", SHOAL_NEW_PASSWORD="new")
    assert "differ in user app, so the cluster no longer saves it" in output
