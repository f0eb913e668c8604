"""A sentinel as a process: its file, its start and its end, and files that are wrong."""

import signal
import subprocess
import sys

import pytest

from connections import shut_down
from waiting import wait_until

NAME = "mymaster"
PRIMARY = f"sentinel monitor {NAME} 127.0.0.1 9 1"
RENAMED = f"sentinel rename-command {NAME}"
REPLICA = f"{NAME} 127.0.0.1 8"


@pytest.fixture
def watching(site):
    """A sentinel with a primary and a replica."""
    site.quorum = 1
    site.server("shoal")
    site.server("shoal")
    sentinel = site.sentinel("shoal", "# why we notify nobody", f"sentinel parallel-syncs {NAME} 3")
    site.settle()
    return sentinel


def lines_of(sentinel) -> list[str]:
    return sentinel.file.read_text().splitlines()


class TestEnd:
    @pytest.mark.parametrize("by_command", [True, False])
    def test_it_ends_in_good_order_and_saves_no_data(self, site, watching, by_command):
        if by_command:
            shut_down(watching.client)
        else:
            watching.end(signal.SIGTERM)
        assert watching.process.wait(30) == 0
        assert "Sentinel is now ready to exit, bye bye..." in watching.logged()
        assert "Traceback" not in watching.logged()
        assert not (site.directory / "dump.rdb").exists()


class TestFile:
    def test_what_was_learned_is_in_it_beside_what_people_wrote(self, site, watching):
        known = f"sentinel known-replica {NAME} 127.0.0.1 {site.servers[1].port}"
        site.until(lambda: known in lines_of(watching), "news are written")
        lines = lines_of(watching)
        comment = lines.index("# why we notify nobody")
        assert lines[comment + 1] == f"sentinel parallel-syncs {NAME} 3"
        assert f"sentinel myid {watching.ask('SENTINEL', 'MYID')}" in lines
        assert not [line for line in lines if line.startswith("save")]

    def test_a_restarted_sentinel_continues_where_it_was(self, site, watching):
        site.until(lambda: "known-replica" in watching.file.read_text(), "news are written")
        before = lines_of(watching)
        run_id = watching.ask("SENTINEL", "MYID")
        watching.end()
        again = site.run("shoal", watching.port, str(watching.file), "--sentinel")
        assert again.ask("SENTINEL", "MYID") == run_id
        assert [each["port"] for each in again.client.sentinel_slaves(NAME)] == [site.servers[1].port]
        assert sorted(lines_of(watching)) == sorted(before)

    def test_redis_server_continues_with_it_and_we_with_its(self, site, watching):
        """The same sentinel, whichever program runs it."""
        run_id = watching.ask("SENTINEL", "MYID")
        wait_until(lambda: any("known-replica" in line for line in lines_of(watching)), "the file has it all")
        for kind in ("redis", "shoal"):
            watching.end()
            watching = site.run(kind, watching.port, str(watching.file), "--sentinel")
            watching.file = site.sentinels[0].file
            assert watching.ask("SENTINEL", "MYID") == run_id
            assert len(watching.client.sentinel_slaves(NAME)) == 1


class TestBadFile:
    @pytest.mark.parametrize(
        ("lines", "reason"),
        [
            ("sentinel nothing mymaster 1", "Unrecognized sentinel configuration statement."),
            ("sentinel monitor mymaster 127.0.0.1", "Unrecognized sentinel configuration statement."),
            ("port 26379\nnothing 1", "Bad directive or wrong number of arguments"),
            (f"{PRIMARY}\n{PRIMARY}", "Duplicate master name."),
            ("sentinel monitor mymaster nohost.invalid 9 1", "Can't resolve instance hostname."),
            ("sentinel monitor mymaster 127.0.0.1 9 0", "Quorum must be 1 or greater."),
            ("sentinel monitor mymaster 127.0.0.1 0 1", "Invalid port number"),
            (
                "sentinel monitor a,b 127.0.0.1 9 1",
                "A master's name must not contain commas, spaces or control characters.",
            ),
            ("sentinel down-after-milliseconds nobody 1", "No such master with specified name."),
            (f"{PRIMARY}\nsentinel down-after-milliseconds mymaster 0", "negative or zero time parameter."),
            (f"{PRIMARY}\nsentinel failover-timeout mymaster x", "negative or zero time parameter."),
            (f"{PRIMARY}\nsentinel parallel-syncs mymaster 0", "parallel-syncs must be 1 or greater."),
            (
                f"{PRIMARY}\nsentinel notification-script mymaster /nonexistent",
                "Notification script seems non existing or non executable.",
            ),
            ("sentinel myid short", "Malformed Sentinel id in myid option."),
            ("sentinel announce-port x", "Invalid announce-port: 'x'"),
            ("sentinel announce-hostnames x", "Please specify yes or no for the announce-hostnames option."),
            (
                f"{PRIMARY}\n{RENAMED} CONFIG a\n{RENAMED} config b",
                "Same command renamed multiple times with rename-command.",
            ),
            (
                f"{PRIMARY}\nsentinel known-replica {REPLICA}\nsentinel known-slave {REPLICA}",
                "Duplicate hostname and port for replica.",
            ),
        ],
    )  # fmt: skip
    def test_the_line_and_the_reason_are_reported(self, site, lines, reason):
        file, log = site.directory / "sentinel.conf", site.directory / "sentinel.log"
        file.write_text(lines + "\n")
        with log.open("wb") as output:
            args = [str(file), "--sentinel"]
            sentinel = site.fork_node(args, output=output.fileno(), directory=site.directory)
        assert sentinel.wait(60) == 1
        assert log.read_text().strip().splitlines()[-2:] == [f">>> '{lines.splitlines()[-1]}'", reason]

    def test_a_file_that_is_not_there(self, site):
        ran = subprocess.run(
            [sys.executable, "-m", "node", "/nonexistent/s.conf", "--sentinel"],
            capture_output=True, text=True, check=False, timeout=60,
        )  # fmt: skip
        assert ran.returncode == 1
        assert "can't open config file '/nonexistent/s.conf': No such file" in ran.stderr
