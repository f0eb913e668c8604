"""DEBUG's table of subcommands: HELP lists each, and what fits none of them is refused."""

import pytest

from node.commands.debug import SUBCOMMANDS
from node.commands.debug_table import Subcommands
from node.config import table as directives
from node.resp.encode import OK


@pytest.fixture(autouse=True)
def debug(node):
    node.config.store(directives.ENABLE_DEBUG_COMMAND, "yes")


def test_help_reports_every_subcommand_in_order(client):
    syntax = [line.split()[0] for line in client.call("DEBUG", "help")[1:] if not line.startswith(b" ")]
    names = list(dict.fromkeys(syntax))
    assert names == [*sorted(names[:-1]), b"HELP"]
    assert {b"DIGEST", b"FAULT", b"POPULATE", b"RELOAD", b"SLEEP"} < set(names)


@pytest.mark.parametrize(
    "args",
    [
        ("NONSENSE",),
        ("HELP", "x"),
        ("SLEEP",),
        ("SLEEP", 0, 0),
        ("DIGEST", "x"),
        ("POPULATE",),
        ("POPULATE", 1, "key", 1, "x"),
        ("SLOTMIGRATION", "PREVENT-PAUSE", 2),
    ],
)
def test_what_is_none_of_the_forms_is_refused(client, args):
    reported = f"ERR unknown subcommand or wrong number of arguments for '{args[0]}'. Try DEBUG HELP."
    assert client.error("DEBUG", *args) == reported


def test_a_name_is_declared_once():
    mine = Subcommands()
    mine.add(b"JMAP", arity=2, help=("JMAP", "    Do nothing."))(lambda _deps, _call, _argv: OK)
    with pytest.raises(AssertionError, match="JMAP is declared twice"):
        Subcommands(SUBCOMMANDS, mine)
