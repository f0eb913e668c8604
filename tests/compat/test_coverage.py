"""Every data command of the reference has been compared with another server in this run."""

from pathlib import Path

import pytest

from recorded import recorded_commands

DATA_GROUPS = {
    "string", "list", "hash", "set", "sorted-set", "stream", "bitmap", "hyperloglog", "geo", "generic",
    "array", "module",
}  # fmt: skip
NOT_COMPARED = {
    "waitaof": "takes an append-only file: tests/integration",
    "xgroup|help": "the words are our own",
    "xinfo|help": "the words are our own",
}
"""Why not; unit tests run them (tests/node/registry/test_coverage.py)."""


def _data_commands() -> set[str]:
    names = set()
    for command in recorded_commands():
        if command["group"] in DATA_GROUPS:
            subcommands = command.get("subcommands", ())
            names |= {sub["name"] for sub in subcommands} or {command["name"]}
    return names


@pytest.mark.needs("redis-server", "redis-8/redis-server", "valkey-9/valkey-server")
def test_every_data_command_is_compared(request, counts):
    """Or a reason is given."""
    config = request.config
    files = {item.path for item in request.session.items}
    if config.option.keyword or not files.issuperset(Path(__file__).parent.glob("test_*.py")):
        pytest.skip("only some of the differential tests run")
    missing = _data_commands() - counts.by_name.keys() - NOT_COMPARED.keys()
    assert not missing
