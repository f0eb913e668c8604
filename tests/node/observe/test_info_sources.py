"""The sources of INFO's values, and the text that is kept between two requests."""

from types import SimpleNamespace

import pytest

from node.observe.info import Derived, If, Info, Of
from node.resp.encode import RESP2, RESP3


def test_a_dotted_name_is_followed_on_each_read() -> None:
    owner = SimpleNamespace(inner=SimpleNamespace(size=2048))
    source = Of(owner, "inner.size", per=1024)
    assert source() == 2
    owner.inner = SimpleNamespace(size=512.0)
    assert source() == 0.5


def test_only_the_chosen_value_is_read() -> None:
    state = SimpleNamespace(count=0)
    source = If(Of(state, "count"), lambda: 12 // state.count, "none")
    assert source() == "none"
    state.count = 4
    assert source() == 3


def test_a_derived_value_is_computed_once_for_each_change() -> None:
    state, calls = SimpleNamespace(one=None, other=1000), []

    def pair(*values: object) -> object:
        calls.append(values)
        return values

    source = Derived(pair, Of(state, "one"), lambda: state.other + 1)
    assert source() == source() == (None, 1001)
    state.other = 5
    assert source() == source() == (None, 6)
    assert len(calls) == 2


def test_a_derived_value_is_not_stale_after_a_failure() -> None:
    state = SimpleNamespace(count=1)
    source = Derived(lambda count: 1 / count, Of(state, "count"))
    assert source() == 1
    state.count = 0
    for _ in range(2):
        with pytest.raises(ZeroDivisionError):
            source()


def test_the_text_follows_the_fields_that_are_provided() -> None:
    state, info = SimpleNamespace(count=0), Info()
    info.add("sky", Derived(lambda count: [(f"cloud{n}", n) for n in range(count)], Of(state, "count")))
    info.add("sky", {"sun": 1})
    for count, text in (0, b""), (2, b"cloud0:0\r\ncloud1:1\r\n"), (1, b"cloud0:0\r\n"), (0, b""):
        state.count = count
        for encoder in RESP2, RESP3:
            assert info.reply([], encoder) == encoder.verbatim(b"# Sky\r\n" + text + b"sun:1\r\n")


def test_lines_grow_shrink_and_vanish_between_their_neighbours() -> None:
    state, info = SimpleNamespace(a=1, b=2), Info()
    info.add("sky", {"a": Of(state, "a"), "sun": 1, "b": Of(state, "b"), "moon": 0})
    for state.a, state.b, text in (
        (1, 2, b"a:1 sun:1 b:2"),
        ("long", 3, b"a:long sun:1 b:3"),
        (None, 3, b"sun:1 b:3"),
        (0.5, None, b"a:0.50 sun:1"),
        (7, 1 << 70, b"a:7 sun:1 b:%d" % (1 << 70)),
    ):
        assert info.reply([], RESP2) == RESP2.verbatim(
            b"\r\n".join([b"# Sky", *text.split(), b"moon:0", b""])
        )
