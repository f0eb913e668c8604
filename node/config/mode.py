"""The two modes, durable and cache: which one a node starts in, and the directives that follow from it."""

import os
from collections.abc import Collection, Sequence
from typing import Any, NamedTuple

from node.base.modes import CACHE_VARIABLE, IMPLIED
from node.config.config import Config
from node.config.directive import Directive
from node.config.table import (
    APPENDFSYNC,
    APPENDONLY,
    CACHE,
    MIN_REPLICAS_POLICY,
    MIN_REPLICAS_TO_ACKNOWLEDGE,
    SAVE,
)

_AS_CTL_READS = {"true": "yes", "on": "yes", "1": "yes", "false": "no", "off": "no", "0": "no"}


class RecordedMode(NamedTuple):
    """What nodes.conf says. `is_synced_copy`: its shard counts on this node's AOF to have every write."""

    is_cache: bool
    is_synced_copy: bool


def stay_synced(config: Config, own: Collection[Directive[Any]]) -> list[str]:
    """Overrides those of the node's `own` directives that would make it a cache; returns their names.

    A node that has joined a durable shard still has them, and would start without its data.
    """
    wanted = {"cache": "no", **IMPLIED["no"]}
    given = [each for each in own if each.name in wanted]
    weaker = [each for each in given if config[each] != each.parse([wanted[each.name]])]
    for directive in weaker:
        config.imply(directive, wanted[directive.name])
    return [each.name for each in weaker]


def choose_mode(config: Config, given: Collection[Directive[Any]], was_cache: bool | None) -> None:
    """Sets `cache` unless it is `given`, and then the persistence that it implies. Raises ConfigError.

    `was_cache` is what nodes.conf says, if there is one: no restart changes a cluster's mode. In the files
    that 0.14 wrote, only the directives show that a node is durable.
    """
    if CACHE in given:
        is_cache = config[CACHE]
    elif was_cache is not None:
        is_cache = was_cache and not (config[MIN_REPLICAS_TO_ACKNOWLEDGE] and keeps_writes(config))
    elif chosen := os.environ.get(CACHE_VARIABLE):
        is_cache = CACHE.parse([_AS_CTL_READS.get(chosen.lower(), chosen)]) or (
            APPENDONLY in given and not config[APPENDONLY]
        )
    else:
        is_cache = any(each in given for each in (SAVE, APPENDONLY, APPENDFSYNC)) and not _syncs_each_write(
            config
        )
    config.store(CACHE, is_cache)
    for directive in () if is_cache else (APPENDONLY, APPENDFSYNC):
        if directive not in given:
            config.imply(directive, IMPLIED["no"][directive.name])


def with_implied(pairs: Sequence[tuple[bytes, bytes]]) -> list[tuple[bytes, bytes]]:
    """Adds to the arguments of CONFIG SET what a change of `cache` implies."""
    given = {name.lower(): value.lower() for name, value in pairs}
    implied = IMPLIED.get(given.get(b"cache", b"").decode("latin-1"), {})
    return [
        *pairs,
        *((name.encode(), implied[name].encode()) for name in implied if name.encode() not in given),
    ]


def _syncs_each_write(config: Config) -> bool:
    return config[APPENDONLY] and config[APPENDFSYNC] == "always"


def keeps_writes(config: Config) -> bool:
    """A node whose directives let it lose writes is a cache, whatever `cache` says."""
    waits = config[MIN_REPLICAS_TO_ACKNOWLEDGE] or not config[CACHE]
    return bool(waits) and config[MIN_REPLICAS_POLICY] != "degrade" and _syncs_each_write(config)


def would_weaken_shard(config: Config) -> bool:
    """Whether this is a cache whose copy of a write would not survive a power cut."""
    return config[CACHE] and not (config[MIN_REPLICAS_TO_ACKNOWLEDGE] or _syncs_each_write(config))
