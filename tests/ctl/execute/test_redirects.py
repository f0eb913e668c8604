"""ctl.execute.redirects"""

from unittest.mock import AsyncMock, call

from ctl.execute.redirects import follow_redirects
from ctl.snapshot import Address
from node.resp.client import ReplyError

A, B, C = (Address("127.0.0.1", port) for port in (1, 2, 3))
GET = ("GET", "key")


async def test_moved_is_remembered_and_ask_is_not() -> None:
    send = AsyncMock(side_effect=[[ReplyError("MOVED 5 :2")], [ReplyError(f"ASK 5 {C}")], [b"OK", None]])
    on_moved = AsyncMock()
    assert await follow_redirects(A, GET, send=send, on_moved=on_moved, attempts=3) == (None, C)
    assert send.await_args_list == [call(A, [GET]), call(B, [GET]), call(C, [("ASKING",), GET])]
    on_moved.assert_awaited_once_with(B)


async def test_a_redirection_loop_ends() -> None:
    send = AsyncMock(return_value=[ReplyError(f"MOVED 5 {A}")])
    assert await follow_redirects(A, GET, send=send, on_moved=AsyncMock(), attempts=3) is None
    assert send.await_count == 3
