"""Which directives a cluster can share, and the text that stands for a value."""

import re
from typing import Any

from node.config.config import Config
from node.config.directive import ConfigError, Directive
from node.config.table import BY_NAME, CLIENT_OUTPUT_BUFFER_LIMIT, FT_CONFIG_NAMES

SETTABLE_WITH_REDIS = frozenset((b"notify-keyspace-events", *FT_CONFIG_NAMES.values()))
"""The only directives that a proxy port sets in a cluster with Redis or Valkey nodes."""

_OF_ONE_NODE = re.compile(
    r"""(tls-)?port | bind | bind-source-addr | dir | dbfilename | replicaof | (cluster|replica)-announce-.*
    | availability-zone | proc-title-template | .*cpulist | replica-priority | tls-.*-file | oom-score-adj.*
    | metrics-(port|bind) | import-mode | cluster-last-backup | cluster-archived-until""",
    re.VERBOSE,
)


def is_of_one_node(directive: Directive[Any]) -> bool:
    return directive.protected or _OF_ONE_NODE.fullmatch(directive.name) is not None


def shareable(name: bytes) -> Directive[Any]:
    """Raises ConfigError."""
    directive = BY_NAME.get(name)
    if directive is None or not directive.mutable or is_of_one_node(directive):
        raise ConfigError("this release cannot share it")
    return directive


def whole_text(config: Config, directive: Directive[Any], given: bytes) -> bytes:
    """The text to share, once CONFIG SET has applied the `given` one. A percentage stays a percentage."""
    return directive.format(config[directive]) if directive is CLIENT_OUTPUT_BUFFER_LIMIT else given
