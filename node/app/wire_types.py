"""Applies the directives with the defaults of new filters and time series, now and on every CONFIG SET."""

from collections.abc import Callable
from typing import Any

from node.config import table
from node.config.config import Config
from node.config.directive import Directive
from node.engine.sketches import bloom, cuckoo
from node.engine.timeseries import writing


def follow_type_defaults(config: Config) -> None:
    def follow(set_defaults: Callable[..., None], *directives: Directive[Any]) -> None:
        def apply() -> None:
            set_defaults(*(config[directive] for directive in directives))

        config.on_change_of(directives, apply)
        apply()

    follow(bloom.set_defaults, table.BF_ERROR_RATE, table.BF_INITIAL_SIZE, table.BF_EXPANSION_FACTOR)
    follow(
        cuckoo.set_defaults, table.CF_INITIAL_SIZE, table.CF_BUCKET_SIZE, table.CF_MAX_ITERATIONS,
        table.CF_EXPANSION_FACTOR, table.CF_MAX_EXPANSIONS,
    )  # fmt: skip
    follow(
        writing.set_defaults, table.TS_RETENTION_POLICY, table.TS_IGNORE_MAX_TIME_DIFF,
        table.TS_IGNORE_MAX_VAL_DIFF, table.TS_CHUNK_SIZE_BYTES, table.TS_DUPLICATE_POLICY,
    )  # fmt: skip
