"""The table of commands against that of the newest servers."""

from typing import Any

import pytest

from node.commands import load_all
from node.registry.command import Command
from node.registry.keyspec import legacy_range
from node.registry.registry import all_flags, describe_begin, describe_find
from node.registry.spec import DECLARED, flag_names
from recorded import module_commands, recorded_commands

_FIELDS = ("arity", "flags", "keys", "key_specs", "acl", "tips", "since", "group")

DELIBERATE: dict[tuple[str, str], str] = {
    ("cluster|replicate", "arity"): "Valkey has REPLICATE NO ONE",
    ("cluster|migrateslots", "arity"): "Valkey takes fewer words and answers that they are too few",
    ("cluster|cancelslotmigrations", "arity"): "ALL may be said, to be sure what is meant",
    ("xautoclaim", "key_specs"): "Redis shows the entries to a user who may only write",
    ("xclaim", "key_specs"): "likewise",
    ("zadd", "key_specs"): "likewise the score, with INCR",
    ("sismember", "arity"): "Valkey 9.2 has XX",
}
_VECTORS = (
    "vadd", "vcard", "vdim", "vemb", "vgetattr", "vinfo", "vismember", "vlinks", "vrandmember", "vrange",
    "vrem", "vsetattr", "vsim",
)  # fmt: skip
DELIBERATE |= {
    (name, "acl"): "Redis puts them into no category, so that +@read allows none" for name in _VECTORS
}
DELIBERATE |= {
    (name, "key_specs"): "in Redis even who only reads must be allowed to write" for name in _VECTORS
}
"""(command, field) → why it differs here."""
NOT_RECORDED = {"ft.hybrid", "lmovem", "sdiffcard", "sunioncard"}
NOT_RECORDED |= {"ft.aliaslist", "ts.nrange", "ts.nrevrange", "ts.querylabels", "ts.read"}
NOT_RECORDED |= {"bitrangeintarray", "blmovem", "bzmove", "zmove", "zmovemember", "himport"}
NOT_RECORDED |= {f"himport|{name}" for name in ("discard", "discardall", "help", "prepare", "set")}
"""Newer than the reference."""
OUR_OWN = {
    "_coverage",
    "_hint",
    "_invalidate",
    "_templates",
    "_multi",
    "_part",
    "_reserve",
    "_entries",
    "_member",
    "_trunk",
    "client|no-limit",
    "cluster|key",
    "cluster|leave-proxy-port",
    "cluster|share",
    "cluster|shared",
    "cluster|audit",
    "cluster|unshare",
    "cluster|voters",
    "ft._merge",
    "ft._names",
    "script|confine",
}


def _recorded() -> dict[str, dict[str, Any]]:
    entries = {}
    for entry in recorded_commands():
        entries[entry["name"]] = entry
        entries.update({sub["name"]: sub for sub in entry.get("subcommands", ())})
    return entries


def _table() -> dict[str, Command]:
    load_all()
    return {spec.name.lower().decode(): Command(spec, None) for spec in DECLARED}


RECORDED = _recorded()
TABLE = _table()


def _step(kind: bytes, spec: list[tuple[bytes, int | bytes]]) -> dict[str, dict[str, int | str]]:
    """A step of a key specification as it was recorded."""
    values = {name.decode(): value.decode() if isinstance(value, bytes) else value for name, value in spec}
    return {kind.decode(): values}


def _key_specs(command: Command) -> list[dict[str, Any]]:
    specs = []
    for spec in command.spec.keys:
        entry: dict[str, Any] = {
            "flags": sorted(name.decode() for name in spec.flags.names()),
            "begin_search": _step(*describe_begin(spec.begin)),
            "find_keys": _step(*describe_find(spec.find)),
        }
        if spec.notes:
            entry["notes"] = spec.notes
        specs.append(entry)
    return specs


def _ours(command: Command) -> dict[str, Any]:
    spec = command.spec
    return {
        "arity": spec.arity,
        "flags": sorted(name.decode() for name in flag_names(all_flags(command))),
        "keys": list(legacy_range(command.spec.keys)),
        "key_specs": _key_specs(command),
        "acl": sorted(spec.acl_categories()),
        "tips": list(spec.tips),
        "since": spec.since,
        "group": spec.group,
    }


def _theirs(entry: dict[str, Any]) -> dict[str, Any]:
    found = {field: entry.get(field, "") for field in _FIELDS}
    found["flags"] = sorted(found["flags"])
    found["acl"] = sorted(found["acl"])
    found["key_specs"] = [spec | {"flags": sorted(spec["flags"])} for spec in entry["key_specs"]]
    return found


@pytest.mark.parametrize("name", sorted(TABLE.keys() - module_commands().keys() - NOT_RECORDED - OUR_OWN))
def test_declaration_is_the_recorded_one(name):
    assert name in RECORDED, "the reference has no such command"
    ours, theirs = _ours(TABLE[name]), _theirs(RECORDED[name])
    differing = [field for field in _FIELDS if ours[field] != theirs[field]]
    wrong = {field: (ours[field], theirs[field]) for field in differing if (name, field) not in DELIBERATE}
    assert not wrong, "\n".join(f"{f}: {a!r}, recorded {b!r}" for f, (a, b) in wrong.items())


_WRITES_HERE = {"cf.compact"}  # Redis flags it as a read


@pytest.mark.parametrize("name", sorted(TABLE.keys() & module_commands().keys()))
def test_a_command_of_a_module_of_redis_has_its_category(name):
    """Arities, keys and speeds are not compared, since modules declare them loosely."""
    ours, theirs = _ours(TABLE[name]), module_commands()[name]
    general = {"@read", "@write", "@fast", "@slow"}
    assert set(ours["acl"]) - general == set(theirs["acl"]) - general
    assert ("write" in ours["flags"]) == ("write" in theirs["flags"] or name in _WRITES_HERE)
    assert "module" in ours["flags"]
    assert ours["group"] == "module"


def test_every_deliberate_difference_is_one():
    for name, field in DELIBERATE:
        assert _ours(TABLE[name])[field] != _theirs(RECORDED[name])[field], (name, field)
