"""`call`, `set-config`, `check` and `rotate-password` in a cluster that shares its users and settings."""

from __future__ import annotations

import json
import shutil
import subprocess
from typing import Any

from small_clusters import Create, kill_command, send


def findings(ctl: Any) -> dict[str, dict[str, Any]]:
    return {each["code"]: each for each in json.loads(ctl("check", "--json", status=None))["findings"]}


def test_changes_reach_a_node_that_is_down(ctl: Any, create: Create) -> None:
    port = create(2, 1)
    ctl("call", "ACL", "SETUSER", "old", "on", ">secret")
    ctl("stop", str(port + 1))
    assert "will get the change later" in ctl("call", "ACL", "DELUSER", "old")
    ctl("call", "ACL", "SETUSER", "new", "on", ">secret")
    assert "applied timeout 500 on 1 node" in ctl("set-config", "timeout", "500", "--yes")
    assert "Unknown command" in ctl("call", "ACL", "SETUSER", "new", "+nothing", status=1)
    assert "does not answer" in ctl("set-config", "replica-priority", "5", "--yes", status=None)
    ctl("start")
    assert send(port + 1, "ACL USERS") == ["default", "new"]
    assert send(port + 1, "CONFIG GET timeout") == ["timeout", "500"]
    assert not findings(ctl).keys() & {"acl-drift", "config-drift", "local-setting"}

    send(port + 1, "ACL SETUSER old on nopass", "CONFIG SET timeout 7")
    found = findings(ctl)
    assert found["acl-drift"]["action"] == "ctl cluster call ACL DELUSER old"
    assert f"timeout on 127.0.0.1:{port + 1} is not the cluster's" in found["local-setting"]["text"]


def test_a_crash_keeps_a_change_unless_the_file_was_edited(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    ctl("call", "CONFIG", "SET", "timeout", "500", "hz", "20")
    conf = ctl.directory / str(port) / "node.conf"
    conf.write_text(conf.read_text() + "hz 30\n")
    subprocess.run(["sh", "-c", kill_command(port)], check=True)
    ctl("start")
    assert send(port, "CONFIG GET timeout hz") == ["timeout", "500", "hz", "30"]


def test_a_rotation_replaces_the_clusters_password(ctl: Any, create: Create) -> None:
    port = create(2, 1)
    ctl("call", "ACL", "SETUSER", "app", "on", ">old")
    ctl("rotate-password", "app", "--quiet-for=0", "--yes", SHOAL_NEW_PASSWORD="new")
    for each in (port, port + 1):
        [entry] = send(each, "CLUSTER SHARED")[5]
        assert (entry[3], entry[9]) == ("app", "same")


def test_a_setting_lasts_although_the_configuration_cannot_be_written(ctl: Any, create: Create) -> None:
    port = create(1, 0)
    conf = ctl.directory / str(port) / "node.conf"
    kept = conf.rename(conf.with_suffix(".kept"))
    conf.mkdir()
    ctl("set-config", "timeout", "500", f"--addr=127.0.0.1:{port}", "--yes")
    conf.rmdir()
    kept.rename(conf)
    subprocess.run(["sh", "-c", kill_command(port)], check=True)
    ctl("start")
    assert send(port, "CONFIG GET timeout") == ["timeout", "500"]


def test_an_adopted_copy_has_the_users_but_not_the_key(ctl: Any, create: Create) -> None:
    port, copy = create(1, 0), ctl.directory.with_name("copy")
    ctl("call", "ACL", "SETUSER", "app")
    ctl("stop")
    shutil.copytree(ctl.directory, copy)
    ctl("adopt-copy", "--yes", "--dir", str(copy))
    saved = [
        json.loads((each / str(port) / "nodes.conf.settings").read_text()) for each in (ctl.directory, copy)
    ]
    assert [sorted(name.split()[0] for name in each["entries"]) for each in saved] == [
        ["key", "user"],
        ["user"],
    ]


def test_call_changes_each_node_if_they_have_no_secret_in_common(ctl: Any, create: Create) -> None:
    port = create(2, 0)
    send(port + 1, "ACL SETUSER ops on >secret ~* +@all", "ACL SETUSER default -acl|setuser")
    assert "failed on" not in ctl("call", "CONFIG", "SET", "timeout", "500")
    assert [send(each, "CONFIG GET timeout")[1] for each in (port, port + 1)] == ["500"] * 2
