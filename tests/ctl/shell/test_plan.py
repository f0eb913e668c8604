"""Secrets, keys, hints and completion."""

import pytest

from ctl.shell.plan.attributes import AttributeFilter
from ctl.shell.plan.lines import may_hold_secret, parse_line
from ctl.shell.plan.policies import needs_node, policy_of
from ctl.shell.plan.syntax import Manual
from ctl.shell.plan.table import CommandTable, Spec
from node.config.table import BY_NAME


@pytest.mark.parametrize(
    "line",
    [
        rb'"\x41uth" pw',
        b"hello 3 auht user pw",
        b"acl  'setuser' u >pw",
        b"CONFIG SET hz 10 requirpas pw",
        b'MIGRATE host 6379 "" 0 1000 AUTH2 user pw KEYS k',
        b"SENTINEL SET mymaster auth-pass pw",
        b"SENTINEL CONFIG SET sentinel-pass pw",
        b"CONFIG GET requirepass pw",
        b"ACL GETUSER u on >pw",
        b"NODE redis://:pw@host",
        *(b"CONFIG SET %b pw" % name for name, directive in BY_NAME.items() if directive.sensitive),
    ],
)
def test_secrets(line):
    assert may_hold_secret(parse_line(line))


@pytest.mark.parametrize(
    "line", [b"GET auth", b"HELLO 3", b"CONFIG SET hz 10", b"MIGRATE host 6379 k 0 1000"]
)
def test_harmless_lines(line):
    assert not may_hold_secret(parse_line(line))


def test_first_keys(shoal_node):
    table = CommandTable(shoal_node.call("COMMAND"))
    for line in (
        b"get k",
        b"OBJECT freq k",
        b"EVAL s 1 k a",
        b"XREAD COUNT 1 streams k 0",
        b"BLMPOP 0 1 k LEFT",
    ):
        assert table.find(line.split()).first_key(line.split()) == b"k"
    for line in (b"GET", b"EVAL s 0 a", b"EVAL", b"XREAD STREAMS", b"ECHO k"):
        assert table.find(line.split()).first_key(line.split()) is None


def test_without_a_table_no_command_falls_to_one_node(shoal_node):
    missed = {
        name
        for name, spec in CommandTable(shoal_node.call("COMMAND")).specs.items()
        if policy_of(spec) or needs_node(spec, has_table=True)
        if not (policy_of(Spec(name)) or needs_node(Spec(name), has_table=False))
    }
    internal = {"_hint", "_templates", "ft._merge"}
    assert missed == internal | {"monitor", "psync", "replconf", "sync"}  # those are handled by name


def test_hints_and_completions(shoal_node):
    manual = Manual(shoal_node.call("COMMAND", "DOCS"))
    hints = {
        "get": "key",
        "get k": "",
        "hset h f v g": "value [field value ...]",
        "config set hz": "value [parameter value ...]",
        "set nx v ex 10 nx": "[GET]",
        "zadd z ch 1": "member [score member ...]",
        "nonsense k": "",
    }
    assert {line: manual.hint(line.split()) for line in hints} == hints
    assert list(manual.completions(["linsert", "l"])) == ["BEFORE", "AFTER"]
    assert "REWRITE" in manual.completions(["config"])
    assert {"GET", "@hash"} <= manual.completions(["help"]).keys()
    assert all(doc.summary for doc in manual.docs.values())


def test_attributes_are_removed_wherever_the_stream_is_cut():
    attribute = b"|1\r\n$2\r\n\r\n\r\n*2\r\n|1\r\n+a\r\n_\r\n:1\r\n%1\r\n+k\r\n$0\r\n\r\n"
    values = [b"", b"*2\r\n$4\r\n|1\r\n\r\n", b"$-1\r\n", b"+OK\r\n"]
    stream = attribute.join(values)
    for size in range(1, len(stream)):
        pieces = (stream[at : at + size] for at in range(0, len(stream), size))
        assert b"".join(map(AttributeFilter().filter, pieces)) == b"".join(values)
