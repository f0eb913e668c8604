"""Runs work that consists of *rounds*: requests on several links at once, and the wait for all their replies.

The work is a generator. Replies resume it directly from the event loop, which costs a fraction of a trio
task. Only for a step that has to connect or sleep does it yield a coroutine function.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Generator
from functools import partial
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from node.client.table import INTERNAL_ERROR
from node.proxy.order import Place
from node.proxy.pool import PoolLink

if TYPE_CHECKING:
    from node.proxy.session import Session

T = TypeVar("T")
Ask: TypeAlias = tuple[PoolLink, bytes, int]
"""Encoded requests for a link, and the number of their replies."""
Rounds: TypeAlias = Generator[list[Ask] | Callable[[], Awaitable[None]], Any, T]
"""Gets the replies for each `Ask` (None if its link was lost), or the coroutine's exception."""


class RoundRunner:
    """The result of `rounds` is the reply for `place`."""

    __slots__ = ("_missing", "_place", "_replies", "_rounds", "_session")

    def __init__(self, session: Session, rounds: Rounds[bytes], place: Place) -> None:
        self._session, self._rounds, self._place = session, rounds, place

    def resume(self, replies: object = None, error: Exception | None = None) -> None:
        try:
            step = self._rounds.send(replies) if error is None else self._rounds.throw(error)
        except StopIteration as done:
            return self._session.end_rounds(self._place, done.value)
        except Exception as failed:  # noqa: BLE001  a bug costs only this client
            self._session.deps.clients.abort(failed, [self._session.client])
            return self._session.end_rounds(self._place, INTERNAL_ERROR)
        if not isinstance(step, list):
            return self._session.deps.start(partial(self._wait_for, step))
        self._replies: list[list[bytes] | None] = [None] * len(step)
        self._missing = len(step)
        for at, (link, requests, reply_count) in enumerate(step):
            if link.closing:
                self._take(at, None)
            else:
                link.ask(requests, reply_count, partial(self._take, at))
        return None

    def _take(self, at: int, replies: list[bytes] | None) -> None:
        self._replies[at] = replies
        self._missing -= 1
        if not self._missing:
            self.resume(self._replies)

    async def _wait_for(self, step: Callable[[], Awaitable[None]]) -> None:
        try:
            await step()
        except Exception as failed:  # noqa: BLE001  the generator gets it
            self.resume(error=failed)
        else:
            self.resume()


def send(link: PoolLink, requests: bytes, reply_count: int) -> None:
    """Sends requests whose replies do not matter, unless the link is lost."""
    if not link.closing:
        link.ask(requests, reply_count, lambda _replies: None)
