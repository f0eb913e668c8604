"""Process and log."""

from node.config import checks
from node.config.declare import choice, integer, optional, special, text, yes_no
from node.config.directive import Directive
from node.config.kinds import IntegerOrAuto
from node.config.special_kinds import Directory, OomScores, ShutdownFlags

DAEMONIZE = yes_no("daemonize", False, "Run in the background.", mutable=False)
SUPERVISED = choice(
    "supervised",
    ("upstart", "systemd", "auto", "no"),
    "no",
    "Notify the service manager when the node is ready.",
    mutable=False,
)
PIDFILE = optional("pidfile", "File that holds the process id while the node runs.", mutable=False)
DIR = special(
    "dir",
    Directory(),
    "",
    "Working directory, which holds the node's files.",
    protected=True,
    deny_loading=True,
)
LOGLEVEL = choice(
    "loglevel", ("debug", "verbose", "notice", "warning", "nothing"), "notice", "Lowest level that is logged."
)
LOGFILE = text("logfile", "", "Log file; empty is standard output.", mutable=False)
LOG_FORMAT = choice("log-format", ("legacy", "logfmt", "json"), "legacy", "Format of log lines.")
CRASH_LOG_ENABLED = yes_no("crash-log-enabled", True, "Write a report to the log when the process crashes.")
HIDE_USER_DATA_FROM_LOG = yes_no(
    "hide-user-data-from-log", True, "Leave the arguments of commands out of a crash report."
)
LOG_TIMESTAMP_FORMAT = choice(
    "log-timestamp-format",
    ("legacy", "iso8601", "milliseconds"),
    "legacy",
    "Format of timestamps in log lines.",
)
SYSLOG_ENABLED = yes_no("syslog-enabled", False, "Log to syslog too.", mutable=False)
SYSLOG_IDENT = text("syslog-ident", "redis", "Name in syslog.", mutable=False)
SYSLOG_FACILITY = choice(
    "syslog-facility",
    ("user", *(f"local{number}" for number in range(8))),
    "local0",
    "Facility in syslog.",
    mutable=False,
)
ALWAYS_SHOW_LOGO = yes_no("always-show-logo", False, "Show the banner in log files too.", mutable=False)
DISABLE_THP = yes_no("disable-thp", True, "Turn off transparent huge pages for the process.", mutable=False)
OOM_SCORE_ADJ = choice(
    "oom-score-adj",
    ("no", "yes", "relative", "absolute"),
    "no",
    "Adjust the score of the out-of-memory killer: relative to the score at start-up, or absolutely.",
    synonyms={"relative": "yes"},
)
OOM_SCORE_ADJ_VALUES = special(
    "oom-score-adj-values",
    OomScores(),
    (0, 200, 800),
    "Scores of a primary, a replica and the script debugger's child process.",
)
SHUTDOWN_TIMEOUT = integer("shutdown-timeout", 10, "Seconds a shutdown waits for replicas and readers.")
SHUTDOWN_ON_SIGINT = special(
    "shutdown-on-sigint", ShutdownFlags(), frozenset(), "How the node shuts down on SIGINT."
)
SHUTDOWN_ON_SIGTERM = special(
    "shutdown-on-sigterm", ShutdownFlags(), frozenset(), "How the node shuts down on SIGTERM."
)
HZ = integer(
    "hz",
    10,
    "Rounds of background work per second.",
    cap=(1, 500),
    ignored="background work runs when it is due, with periodic checks up to ten times a second",
)
THREADS_MAX = 128
WORKER_THREADS = Directive(
    "worker-threads",
    IntegerOrAuto(1, THREADS_MAX),
    1,
    "Threads that serve clients and run their commands; `auto`: one for each usable processor.",
    mutable=False,
)
IO_THREADS = integer(
    "io-threads", 1, "Like worker-threads, if that is 1.", low=1, high=THREADS_MAX, mutable=False
)
AVAILABILITY_ZONE = text("availability-zone", "", "Zone that INFO and CLUSTER SLOTS report.", checks.zone)
