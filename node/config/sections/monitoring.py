"""Monitoring."""

from node.config.declare import integer, special, yes_no
from node.config.kinds import LONG_MAX, MB
from node.config.special_kinds import Addresses, Percentiles

SLOWLOG_LOG_SLOWER_THAN = integer(
    "slowlog-log-slower-than",
    10000,
    "Microseconds after which a command is logged as slow; -1 disables the log.",
    low=-1,
    high=LONG_MAX,
    alias="commandlog-execution-slower-than",
)
SLOWLOG_MAX_LEN = integer(
    "slowlog-max-len",
    128,
    "Entries SLOWLOG keeps.",
    high=LONG_MAX,
    alias="commandlog-slow-execution-max-len",
)
SLOWLOG_ENTRY_MAX_ARGC = integer("slowlog-entry-max-argc", 32, "Arguments kept in a slow log entry.", low=2)
SLOWLOG_ENTRY_MAX_STRING_LEN = integer(
    "slowlog-entry-max-string-len",
    128,
    "Bytes kept of each argument in a slow log entry.",
    low=1,
    high=LONG_MAX,
)
COMMANDLOG_REQUEST_LARGER_THAN = integer(
    "commandlog-request-larger-than",
    MB,
    "Size in bytes at which a request is logged as large; -1 disables the log.",
    low=-1,
    high=LONG_MAX,
)
COMMANDLOG_LARGE_REQUEST_MAX_LEN = integer(
    "commandlog-large-request-max-len", 128, "Large requests COMMANDLOG keeps.", high=LONG_MAX
)
COMMANDLOG_REPLY_LARGER_THAN = integer(
    "commandlog-reply-larger-than",
    MB,
    "Size in bytes at which a reply is logged as large; -1 disables the log.",
    low=-1,
    high=LONG_MAX,
)
COMMANDLOG_LARGE_REPLY_MAX_LEN = integer(
    "commandlog-large-reply-max-len", 128, "Large replies COMMANDLOG keeps.", high=LONG_MAX
)
LATENCY_MONITOR_THRESHOLD = integer(
    "latency-monitor-threshold",
    0,
    "Shortest spike that LATENCY records, in milliseconds; 0 is off.",
    high=LONG_MAX,
)
LATENCY_TRACKING = yes_no("latency-tracking", True, "Keep a latency histogram for each command.")
LATENCY_TRACKING_INFO_PERCENTILES = special(
    "latency-tracking-info-percentiles",
    Percentiles(),
    (50.0, 99.0, 99.9),
    "Percentiles that INFO latencystats reports.",
)
METRICS_PORT = integer(
    "metrics-port", 0, "HTTP port for Prometheus metrics; 0 disables it.", high=65535, mutable=False
)
METRICS_BIND = special(
    "metrics-bind", Addresses(), ("127.0.0.1",), "Addresses that metrics are served on.", mutable=False
)
