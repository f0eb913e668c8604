"""The parts of the server that are modules in Redis. Clients probe for them by these names and versions."""

from typing import NamedTuple

from node.registry.spec import CommandSpec, Flag


class BuiltInModule(NamedTuple):
    name: str
    version: int
    prefixes: tuple[bytes, ...]  # of the names of its commands


BUILT_IN_MODULES = (
    BuiltInModule("vectorset", 1, (b"V",)),
    BuiltInModule("bf", 80800, (b"BF.", b"CF.", b"CMS.", b"TOPK.", b"TDIGEST.")),
    BuiltInModule("ReJSON", 80800, (b"JSON.",)),
    BuiltInModule("timeseries", 80800, (b"TS.",)),
    BuiltInModule("search", 80800, (b"FT.",)),
)


def module_of(spec: CommandSpec) -> str:
    """The loaded or built-in module that has the command; empty for other commands."""
    if spec.module or not spec.flags & Flag.MODULE:
        return spec.module
    return next(module.name for module in BUILT_IN_MODULES if spec.name.startswith(module.prefixes))
