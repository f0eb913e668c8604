"""Passwords, renamed commands, TLS, host names and scripts."""

import subprocess
import sys
import time
from functools import partial

import pytest

NAME = "mymaster"


def master_of(sentinel):
    return sentinel.client.sentinel_master(NAME)


def has_pong_since(sentinel, since_s):
    passed_ms = (time.monotonic() - since_s) * 1000
    return master_of(sentinel)["last-ok-ping-reply"] + 1 < passed_ms


class TestManners:
    def test_a_user_a_password_and_other_names_of_commands(self, site):
        """Every order of a failover is spoken in them."""
        site.quorum = 1
        file = site.directory / "servers.conf"
        file.write_text(
            "user boss on >secret ~* &* +@all\nuser default on nopass ~* &* +ping +info\n"
            "rename-command CONFIG settings\nrename-command REPLICAOF follow\nrename-command SLAVEOF serve\n"
            "masteruser boss\nmasterauth secret\n"
        )
        for _ in range(2):
            site.server("shoal", file=file)
        sentinel = site.sentinel(
            "shoal",
            f"sentinel auth-user {NAME} boss",
            f"sentinel auth-pass {NAME} secret",
            f"sentinel rename-command {NAME} SLAVEOF serve",
            f"sentinel rename-command {NAME} CONFIG settings",
        )
        site.settle()
        site.servers[0].end()
        site.until(lambda: master_of(sentinel)["port"] == site.servers[1].port, "the replica took over")
        assert site.servers[1].client.info("replication")["role"] == "master"

    def test_a_wrong_password_is_reported_and_a_right_one_used_at_once(self, site):
        site.quorum = 1
        site.server("shoal", "--requirepass", "secret", password="secret")
        sentinel = site.sentinel("shoal", f"sentinel auth-pass {NAME} wrong")
        site.until(lambda: master_of(sentinel)["is_disconnected"], "its link counts as none")
        site.until(lambda: "refuses AUTH: WRONGPASS" in sentinel.logged(), "the refusal is told")
        site.until(lambda: "PING with an error: NOAUTH" in sentinel.logged(), "and what comes of it")
        assert sentinel.client.sentinel_set(NAME, "auth-pass", "secret")
        site.until(lambda: master_of(sentinel)["runid"], "it is let in")
        assert not master_of(sentinel)["is_disconnected"]

    def test_over_tls(self, site, tls_arguments, certificates):
        site.quorum = 1
        site.server("shoal", *tls_arguments, "--tls-replication", "yes", tls=certificates)
        lines = [
            f"{name[2:]} {value}" for name, value in zip(tls_arguments[::2], tls_arguments[1::2], strict=True)
        ]
        sentinel = site.sentinel("shoal", *lines, "tls-replication yes")
        site.until(lambda: master_of(sentinel)["runid"], "INFO came")
        assert not master_of(sentinel)["is_disconnected"]

    def test_certificates_are_replaced_as_a_whole_and_saved(self, site, tls_arguments, certificates):
        site.quorum = 1
        site.server("shoal")
        lines = [
            f"{name[2:]} {value}" for name, value in zip(tls_arguments[::2], tls_arguments[1::2], strict=True)
        ]
        sentinel = site.sentinel("shoal", *lines, "tls-replication yes", "tls-auto-reload-interval 1")
        before = sentinel.ask("SENTINEL", "CONFIG", "GET", "tls-cert-file")
        certificate, key = str(certificates / "other.crt"), str(certificates / "other.key")
        change = ("SENTINEL", "CONFIG", "SET", "tls-cert-file", certificate)
        assert "Unable to update TLS configuration" in sentinel.ask(*change)
        assert "Invalid argument" in sentinel.ask(*change, "tls-key-file", key, "announce-port", "1")
        assert "Invalid argument" in sentinel.ask("SENTINEL", "CONFIG", "SET", "tls-port", "0")
        assert sentinel.ask("SENTINEL", "CONFIG", "GET", "tls-cert-file") == before

        own = site.directory / "own.crt"
        own.write_bytes((certificates / "other.crt").read_bytes())
        assert sentinel.ask(*change[:-1], str(own), "tls-key-file", key) == "OK"
        assert str(own) in sentinel.file.read_text()
        assert "tls-cert-file" not in sentinel.ask("SENTINEL", "CONFIG", "GET", "*")  # as in Redis
        own.write_bytes(own.read_bytes() + b"\n")
        site.until(lambda: "TLS materials reloaded" in sentinel.logged(), "it has read the file again")


class TestPauses:
    def test_a_server_whose_writes_are_paused_is_up(self, site):
        """It lets our hellos wait, and answers our PINGs."""
        site.quorum = 1
        site.server("shoal")
        sentinel = site.sentinel("shoal")
        site.until(lambda: master_of(sentinel)["runid"], "INFO came")
        server = site.servers[0].client
        assert server.client_pause(600_000, all=False)
        site.until(lambda: any("b" in each["flags"] for each in server.client_list()), "a hello waits")
        for _ in range(2):  # the first PING may be older than the hello
            site.until(partial(has_pong_since, sentinel, time.monotonic()), "a PING is answered")
        assert "+sdown" not in sentinel.logged()


class TestHostNames:
    def test_they_are_resolved_and_announced_when_that_is_wanted(self, site):
        site.quorum = 1
        site.server("shoal")
        sentinel = site.sentinel("shoal", "sentinel resolve-hostnames yes", "sentinel announce-hostnames yes")
        assert (
            sentinel.ask("SENTINEL", "MONITOR", "named", "localhost", str(site.servers[0].port), "1") == "OK"
        )
        found = sentinel.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "named")
        assert found == ["localhost", str(site.servers[0].port)]
        refused = sentinel.ask("SENTINEL", "MONITOR", "other", "nohost.invalid", "1", "1")
        assert refused == "error: Invalid IP address or hostname specified"
        site.until(
            lambda: "sentinel monitor named localhost" in sentinel.file.read_text(), "the name is kept"
        )


class TestScripts:
    @pytest.fixture
    def script(self, site):
        """Writes its arguments to a file, a line a call."""
        reported = site.directory / "told"
        reported.touch()
        path = site.directory / "tell"
        path.write_text(f'#!/bin/sh\necho "$@" >> {reported}\n')
        path.chmod(0o755)
        return path, reported

    def test_scripts_are_notified_of_warnings_and_of_a_new_primary(self, site, script):
        path, reported = script
        site.quorum = 1
        site.server("shoal")
        site.server("shoal")
        sentinel = site.sentinel(
            "shoal",
            f"sentinel notification-script {NAME} {path}",
            f"sentinel client-reconfig-script {NAME} {path}",
        )
        site.settle()
        old, new = (each.port for each in site.servers)
        site.servers[0].end()
        switch = f"+switch-master {NAME} 127.0.0.1 {old} 127.0.0.1 {new}"
        reconfigure = f"{NAME} leader start 127.0.0.1 {old} 127.0.0.1 {new}"
        calls = {f"+sdown master {NAME} 127.0.0.1 {old}", switch, reconfigure}  # they run side by side
        site.until(lambda: calls <= set(reported.read_text().splitlines()), "all were run")
        site.until(lambda: sentinel.ask("SENTINEL", "PENDING-SCRIPTS") == [], "none is left")

    @pytest.mark.parametrize("kind", ["shoal", "redis"])
    def test_relative_ones_lie_and_run_in_the_directory_of_the_sentinel(self, site, kind):
        inside = site.directory / "inside"
        inside.mkdir()
        (inside / "tell").write_text("#!/bin/sh\npwd >> told\n")
        (inside / "tell").chmod(0o755)
        site.server("shoal")
        site.sentinel(kind, f"dir {inside}", f"sentinel notification-script {NAME} tell")
        site.until((inside / "told").exists, "it was run")
        site.until(lambda: str(inside) in (inside / "told").read_text().splitlines(), "it was run there")

    def test_one_that_fails_for_now_is_run_again_and_one_that_fails_for_good_is_not(self, site):
        count = site.directory / "count"
        count.touch()
        path = site.directory / "fail"
        path.write_text(
            f'#!/bin/sh\n[ "$1" = +set ] || exit 0\necho x >> {count}\nexit $(wc -l < {count})\n'  # 1, then 2
        )
        path.chmod(0o755)
        site.server("shoal")
        sentinel = site.sentinel("shoal", f"sentinel notification-script {NAME} {path}")
        assert sentinel.ask("SENTINEL", "DEBUG", "script-retry-delay", "100") == "OK"
        assert sentinel.ask("SENTINEL", "SET", NAME, "quorum", "2") == "OK"
        site.until(lambda: f"-script-error {path} 0 2" in sentinel.logged(), "it was given up")


def test_it_starts_by_name(site):
    """`shoal-sentinel`, as redis-sentinel is redis-server."""
    code = "from shoal.commands import sentinel; sentinel()"
    ran = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, check=False, timeout=60
    )
    assert ran.returncode == 1
    assert "Sentinel needs config file on disk to save state" in ran.stderr
