"""`call`, `set-config`, `check` and `rotate-password` in a cluster that shares its users and settings."""

import json
import os
import shutil
import signal
import subprocess
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from redis import Redis

from ctl.cli import cli
from ctl.core.execute.connect.fleet import Fleet
from node.shared_settings.saved import SHORT_ENTRIES
from small_clusters import Create, kill_command, send
from waiting import wait_until

pytestmark = pytest.mark.costly


def findings(ctl: Any) -> dict[str, dict[str, Any]]:
    return {each["code"]: each for each in json.loads(ctl("check", "--json", status=None))["findings"]}


@pytest.mark.guarantee
def test_changes_reach_a_node_that_is_down(ctl: Any, create: Create) -> None:
    port = create(2, 1)
    ctl("call", "ACL", "SETUSER", "old", "on", ">secret")
    ctl("stop", str(port + 1))
    late = f"127.0.0.1:{port + 1} is cut off or down, and will get the change later"
    assert late in ctl("call", "ACL", "DELUSER", "old")
    assert late in ctl("call", "CONFIG", "SET", "hz", "20")
    ctl("call", "ACL", "SETUSER", "new", "on", ">secret")
    said = " ".join(ctl("set-config", "timeout", "500", "--yes").split())
    assert "applied timeout 500 on 1 node" in said
    assert f"127.0.0.1:{port + 1} does not answer, and will get the change later" in said
    for verb in ("call", "set-config"):
        assert "catches up when it returns" in " ".join(ctl(verb, "--help").split())
    assert "Unknown command" in ctl("call", "ACL", "SETUSER", "new", "+nothing", status=1)
    assert "does not answer" in ctl("set-config", "replica-priority", "5", "--yes", status=None)
    ctl("start")
    assert send(port + 1, "ACL USERS") == ["default", "new"]
    assert send(port + 1, "CONFIG GET timeout") == ["timeout", "500"]
    assert not findings(ctl).keys() & {"acl-drift", "config-drift", "local-setting"}

    send(port + 1, "ACL SETUSER old on nopass", "CONFIG SET timeout 7")
    found = findings(ctl)
    assert "acl-drift" not in found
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


@pytest.mark.guarantee
def test_an_adopted_copy_has_the_users_but_not_the_key(ctl: Any, create: Create) -> None:
    port, copy = create(1, 0, "--password=secret"), ctl.directory.with_name("copy")
    with Redis(port=port, password="secret") as client:
        for number in range(SHORT_ENTRIES + 2):  # so that the file has several lines
            client.acl_setuser(f"app{number}")
        key = client.execute_command("CLUSTER KEY").decode()
    ctl("stop")
    shutil.copytree(ctl.directory, copy)
    ctl("adopt-copy", "--yes", "--dir", str(copy))
    saved = [(each / str(port) / "nodes.conf.settings").read_text() for each in (ctl.directory, copy)]
    assert [(key in text, f"user app{number}" in text) for text in saved] == [(True, True), (False, True)]


def crash_and_start(ctl: Any, port: int) -> None:
    subprocess.run(["sh", "-c", kill_command(port)], check=True)
    ctl("start")


@pytest.mark.parametrize("protocol", [(), pytest.param(("--resp3",), marks=pytest.mark.slow)])
def test_the_shell_changes_the_cluster(ctl: Any, create: Create, protocol: tuple[str, ...]) -> None:
    def shell(line: str) -> str:
        result = CliRunner().invoke(cli, ["shell", "--addr", str(port), *protocol, *line.split()])
        assert result.exit_code == 0, result.output
        return result.stdout.strip()

    port = create(2, 1, "--node-option=user=bob on >secret")
    assert shell("ACL DELUSER bob") == "1"
    assert shell("CONFIG SET timeout 500") == "OK"
    assert shell(f"--node {port + 1} CONFIG SET hz 20") == "OK"
    crash_and_start(ctl, port + 1)
    assert send(port + 1, "ACL USERS") == ["default"]
    assert [send(port + 1, f"CONFIG GET {name}")[1] for name in ("timeout", "hz")] == ["500", "10"]
    assert not findings(ctl).keys() & {"acl-drift", "config-drift", "local-setting"}


@pytest.mark.guarantee
def test_acl_load_takes_back_temporary_rights(ctl: Any, create: Create, tmp_path: Path) -> None:
    (acl := tmp_path / "users.acl").write_text("user bob on >secret ~* +get\n")
    port = create(2, 1, f"--node-option=aclfile={acl}")
    ctl("call", "ACL", "SETUSER", "bob", "+set")
    ctl("stop")
    ctl("start")
    assert send(port + 1, "ACL DRYRUN bob SET a b") == "OK"
    assert f"those in the ACL file of 127.0.0.1:{port}" in ctl("call", "ACL", "LOAD")
    crash_and_start(ctl, port + 1)
    assert all("no permissions" in send(each, "ACL DRYRUN bob SET a b") for each in (port, port + 1))


@pytest.mark.parametrize("restart", [["stop", "start"], ["upgrade --yes --allow-outage"]], ids=str)
def test_temporary_values_end_with_a_restart(ctl: Any, create: Create, restart: list[str]) -> None:
    port = create(1, 0)
    ctl("call", "CONFIG", "SET", "timeout", "500")
    ctl("set-config", "hz", "20", "--no-rewrite", "--yes")
    send(port, "CONFIG SET timeout 7 maxclients 99")
    ctl("set-config", "lfu-log-factor", "5", "--yes")
    for line in restart:
        ctl(*line.split())
    values = [send(port, f"CONFIG GET {name}")[1] for name in ("timeout", "hz", "lfu-log-factor")]
    assert values == ["500", "10", "5"]
    assert send(port, "CONFIG GET maxclients")[1] != "99"


@pytest.mark.cache_mode
def test_a_stop_saves_the_setting_that_says_where_the_data_is(ctl: Any, create: Create) -> None:
    port = create(1, 0, "--node-option=appendonly=yes")
    send(port, "CONFIG SET appendonly no", "SET a newer")
    ctl("stop")
    ctl("start")
    assert send(port, "GET a") == "newer"


@pytest.mark.slow
@pytest.mark.parametrize("line", ["call CONFIG SET timeout 500", "set-config timeout 500 --yes"])
def test_a_change_does_not_wait_for_a_node_that_hangs(
    ctl: Any, create: Create, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    port = create(2, 1)
    pid = ctl.cluster.nodes[1].process.pid
    with monkeypatch.context() as patch:
        patch.setattr(Fleet, "_timeout_s", 3600)  # a wait for that node would never end
        os.kill(pid, signal.SIGSTOP)
        try:
            assert "will get the change later" in " ".join(ctl(*line.split()).split())
        finally:
            os.kill(pid, signal.SIGCONT)
    wait_until(lambda: send(port + 1, "CONFIG GET timeout")[1] == "500", "it catches up")
