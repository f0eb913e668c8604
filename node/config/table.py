"""Every directive, declared once: defaults and bounds as in Redis 7.2, and for newer ones as in Valkey 8.0.

Declare a directive in its module of `node.config.sections`, and import it from here.

`python -m node.config` prints this table as documentation. A directive without effect here says why in
`ignored`; most of those are in `node.config.ignored`. A directive whose feature is not implemented yet
says in `later` what is missing. Every other directive must be honoured by some service.
"""

# ruff: noqa: F403

from typing import Any

from node.config import ignored, redis_modules
from node.config.directive import Directive
from node.config.sections import (
    access,
    cluster,
    filters_and_series,
    keyspace,
    monitoring,
    network,
    persistence,
    process,
    replication,
    scripts,
    search,
    tls,
)
from node.config.sections.access import *
from node.config.sections.cluster import *
from node.config.sections.filters_and_series import *
from node.config.sections.keyspace import *
from node.config.sections.monitoring import *
from node.config.sections.network import *
from node.config.sections.persistence import *
from node.config.sections.process import *
from node.config.sections.replication import *
from node.config.sections.scripts import *
from node.config.sections.search import *
from node.config.sections.tls import *

SECTIONS = {
    module: [value for value in vars(module).values() if isinstance(value, Directive)]
    for module in (
        network,
        process,
        access,
        keyspace,
        monitoring,
        search,
        scripts,
        filters_and_series,
        persistence,
        replication,
        cluster,
        tls,
    )
}
"""In the order of CONFIG GET, CONFIG REWRITE and the reference."""

TABLE: tuple[Directive[Any], ...] = (
    *(directive for section in SECTIONS.values() for directive in section),
    *ignored.TABLE,
    *redis_modules.TABLE,
)

BY_NAME: dict[bytes, Directive[Any]] = {directive.name.encode(): directive for directive in TABLE}
BY_NAME |= {directive.alias.encode(): directive for directive in TABLE if directive.alias}
