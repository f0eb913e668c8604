"""ctl.core.execute.connect.redirects"""

from unittest.mock import AsyncMock, call

import pytest

from ctl.core.execute.connect.redirects import (
    REDIRECTS_MAX,
    NotServedError,
    RetryPolicy,
    parse_redirect,
    route,
)
from ctl.snapshot import Address
from node.resp.client import ReplyError

A, B, C = (Address("127.0.0.1", port) for port in (1, 2, 3))


async def test_only_ask_is_followed_with_asking() -> None:
    exchange = AsyncMock(side_effect=[[ReplyError("MOVED 5 :2"), 1], [ReplyError(f"ASK 5 {C}")], [None]])
    assert await route(2, lambda _: A, exchange, RetryPolicy()) == [None, 1]
    assert exchange.await_args_list == [call(A, [0, 1], False), call(B, [0], False), call(C, [0], True)]


async def test_a_redirection_loop_ends() -> None:
    exchange = AsyncMock(return_value=[ReplyError(f"MOVED 5 {A}")])
    with pytest.raises(NotServedError, match="to each other"):
        await route(1, lambda _: A, exchange, RetryPolicy())
    assert exchange.await_count == 1 + REDIRECTS_MAX


@pytest.mark.parametrize("where", ["::1:7000", "[::1]:7000"])
def test_a_redirection_to_an_ipv6_address(where: str) -> None:
    assert parse_redirect(A, ReplyError(f"ASK 5 {where}")) == (Address("::1", 7000), True, 5)
