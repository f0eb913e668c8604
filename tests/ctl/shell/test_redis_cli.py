"""The options of redis-cli."""

import shlex
import subprocess

import pytest
from click.testing import CliRunner

from ctl.cli import cli
from ctl.shell.commands.redis_cli import translate
from programs import program
from shoal.testing import Node


@pytest.fixture(scope="module")
def node():
    with Node(config={"requirepass": "-h"}) as node:
        run(f"-p {node.port} -a -h -n 2 MSET user:1 a 'user 2' b other c")
        yield node


def run(line, status=0, **env):
    result = CliRunner().invoke(cli, ["shell", *shlex.split(line)], env=env, catch_exceptions=False)
    assert result.exit_code == status, result.output
    return result.output


@pytest.mark.costly
@pytest.mark.parametrize(
    "line",
    [
        "-h 127.0.0.1 -p PORT -a -h -n 2 GET other",
        "-n 2 --user default -a -h -p PORT DBSIZE",
        "-u redis://default:-h@127.0.0.1:PORT/2 GET other",
        "-u redis://127.0.0.1:PORT/1 -n 2 -a -h --scan",
        "--scan --pattern user* -p PORT -a -h -n 2",
        "--scan --pattern -p -p PORT -a -h -n 2",
        "-p PORT -a -h MGET --scan-me --pattern --count -c -3 -all",
    ],
)
def test_the_same_line_prints_the_same(node, line):
    line = line.replace("PORT", str(node.port))
    command = [program("redis-cli"), "--no-auth-warning", *line.split()]
    assert sorted(run(line).split("\n")) == sorted(subprocess.check_output(command, text=True).split("\n"))


@pytest.mark.slow
def test_they_override_the_environment(node, shoal_cluster):
    for variables in (
        {"SHOAL_ADDR": shoal_cluster.url, "SHOAL_PASSWORD": "wrong"},
        {"SHOAL_DIR": str(shoal_cluster.directory)},
    ):
        assert run(f"-p {node.port} -a -h -n 2 GET other", **variables) == "c\n"


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("-h cache DEL k", "--addr=cache:6379 DEL k"),
        ("-h ::1 -p 1 -p 2", "--addr=[::1]:2"),
        ("--user -p ECHO -a", "--user -p ECHO -a"),
        ("-p 1 -- -p --addr", "--addr=127.0.0.1:1 -- -p --addr"),
    ],
)
def test_translation(typed, meant):
    assert translate(typed.split(), ["--user"]) == meant.split()


@pytest.mark.parametrize(
    ("line", "remedy"),
    [
        ("-h '' PING", "needs a host"),
        ("-h --scan", "needs a host"),
        ("-h 127.0.0.1:1 PING", "follows -p"),
        ("-hnode PING", "needs a space"),
        ("-p PING", "needs a port"),
        ("-a", "a value"),
        ("-u 1", "once"),
        ("PING --addr 1", "once"),
        ("DEL k -h 127.0.0.1", "put -- before it"),
        ("-3 PING", "--resp3"),
        ("-c PING", "leave it out"),
        ("--pass pw PING", "--password"),
        ("--bigkeys", "ctl cluster memory"),
        ("--scan DEL k", "no command"),
        ("-xh 127.0.0.1 SET k", "separately"),
        ("-yh 127.0.0.1 FLUSHALL", "separately"),
        ("--pattern x", "need --scan"),
        ("DEL k --scan", "--scan and no command"),
        ("DEL --pattern k", "--scan and no command"),
        ("unlink k --count 5", "--scan and no command"),
        ("DEL k --dry-run", "no dry run, so leave it out, or put -- before it"),
    ],
)
def test_mistakes_fail_with_a_remedy(node, line, remedy):
    assert remedy in run(f"-p {node.port} {line}", status=2)


def test_a_lone_h_prints_the_help():
    assert "Usage:" in run("-h")


def test_a_refused_scan_fails(node):
    assert "NOAUTH" in run(f"-p {node.port} --scan", status=1)
