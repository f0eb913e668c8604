"""Arguments → configuration → a running node, or one of the tools beside it."""

import sys

import trio

from node.app import banner
from node.app.crashes import report_commands, report_crashes
from node.app.kernel import configure_kernel
from node.app.node import Node
from node.app.process import CannotStartError, PidFile, daemonize
from node.app.wire_workers import worker_count
from node.base.garbage_collection import compact_start
from node.base.version import REDIS_VERSION, SHOAL_VERSION
from node.config.file import ConfigFileError, StartupConfig, load, parse_arguments, remove_left_over
from node.config.table import DAEMONIZE
from node.net.idleness import check_trio
from node.net.listen import ListenError
from node.observe.internal_errors import log_internal_error
from node.observe.log import open_log

# Tools take the first number, or the third word, for Redis's version.
VERSION = f"Shoal/Redis server v={REDIS_VERSION} shoal_version={SHOAL_VERSION} bits=64"
USAGE = """\
Usage: shoal-node [/path/to/node.conf] [options] [-]
       shoal-node - (read the configuration from standard input)
       shoal-node -v or --version
       shoal-node -h or --help
       shoal-node check-rdb FILE
       shoal-node check-aof [--fix | --salvage] MANIFEST|FILE

Options are redis.conf directives, prefixed with two dashes:
       shoal-node --port 7000 --cluster-enabled yes --cache
       shoal-node node.conf --loglevel verbose

To run a sentinel (on port 26379, unless its file sets another):
       shoal-node /path/to/sentinel.conf --sentinel
"""


def start(argv: list[str]) -> int:
    """Runs a node, or one of the tools beside it; returns the exit status."""
    if argv[:1] == ["check-rdb"]:
        return _check_rdb(argv[1:])
    if argv[:1] == ["check-aof"]:
        from node.persistence.aof import check as check_aof  # a running node does not need it

        return check_aof.main(argv[1:], print, _agrees)
    if argv[:1] == ["forkserver"]:
        from node.app.forkserver import run_forkserver  # for ctl, which starts whole clusters

        return run_forkserver(argv[1:], start)
    try:
        arguments = parse_arguments(argv)
        if arguments.version:
            print(VERSION)
            return 0
        if arguments.help:
            print(USAGE, end="")
            return 0
        startup = load(arguments)
    except ConfigFileError as error:
        print(error.report(SHOAL_VERSION), file=sys.stderr)
        return 1
    check_trio()
    if startup.config[DAEMONIZE]:
        daemonize()
    return serve(startup, given=bool(argv))


def _check_rdb(argv: list[str]) -> int:
    if len(argv) != 1 or argv[0].startswith("--"):
        print("Usage: shoal-node check-rdb FILE", file=sys.stderr)
        return 1
    from node.persistence.check_rdb import check_file  # a running node does not need it

    try:
        return check_file(argv[0], print)
    except KeyboardInterrupt:
        return 130


def _agrees(question: str) -> bool:
    """Whether the person at the terminal says yes."""
    try:
        return input(question).strip().lower() in ("y", "yes")
    except EOFError, KeyboardInterrupt:
        print()
        return False


def serve(startup: StartupConfig, given: bool) -> int:
    """Runs a node with this configuration; returns the exit status."""
    config = startup.config
    log = open_log(config, lambda: "X" if startup.as_sentinel else "M")
    report_crashes(config, log)
    banner.say_starting(log, given)
    banner.say_without_effect(log, config)
    remove_left_over(startup, log.warning)
    pid_file = PidFile(config, log)
    try:
        with compact_start():
            node = Node(
                config,
                startup.others,
                as_sentinel=startup.as_sentinel,
                workers=worker_count(startup),
                given=startup.given,
            )
        report_commands(config, node.containment.dispatchers)
        configure_kernel(node)
        sys.unraisablehook = node.containment.unraisable
        return trio.run(node.run, pid_file)
    except ConfigFileError as error:
        log.warning(error.reason)
        print(error.report(SHOAL_VERSION), file=sys.stderr)
        return 1
    except (ListenError, CannotStartError) as error:
        pid_file.remove()
        log.warning(str(error))
        return 1
    except ImportError:  # not a bug but a broken installation, which node.__main__ explains
        pid_file.remove()
        raise
    except Exception as error:  # noqa: BLE001  it belongs in the log, which may not be standard error
        pid_file.remove()
        log_internal_error(log, error, "outside any client's request; exiting without saving")
        return 1
