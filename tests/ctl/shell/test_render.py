import pytest

from ctl.shell.plan.policies import ByNode
from ctl.shell.render.replies import as_json, raw_on_terminal, readable
from node.base.tokens import split_args
from node.resp.client import ReplyError


@pytest.mark.parametrize(
    "value", [b"", b"(nil)", b'"x"', b"x ", b"x\n", b"\x1b[2J", b"\xff", "\u202e".encode()]
)
def test_unclear_strings_are_quoted_for_typing_again(value):
    assert readable(value).startswith(b'"')
    assert split_args(readable(value)) == [value]


def test_json_is_indented_but_not_changed():
    assert (
        readable(rb'{"a":1.10,"a":["\",{",[]]}') == b'{\n  "a": 1.10,\n  "a": [\n    "\\",{",\n    []\n  ]\n}'
    )
    for other in (b"{user:1}:name", b"[" * 100_000):
        assert readable(other) == other


def test_indentation_is_bounded():
    assert max(map(len, readable(b"[" * 300 + b"1" + b"]" * 300).splitlines())) < 80


@pytest.mark.parametrize("form", [readable, raw_on_terminal, as_json])
def test_no_escape_reaches_the_terminal(form):
    text = "\x1b[2J\x9b\r\u202e"
    reply = ByNode({b"node": [text.encode(), {text.encode(): 1}, ReplyError(f"ERR {text}")]})
    assert form(reply).decode().replace("\n", "").isprintable()


def test_resp3():
    reply = {b"a": False, b"b": [1.5, float("inf")]}
    assert readable(reply) == b"1# a => (false)\n2# b =>\n   1) (double) 1.5\n   2) (double) inf"
    assert as_json(reply) == b'{"a": false, "b": [1.5, "inf"]}'
