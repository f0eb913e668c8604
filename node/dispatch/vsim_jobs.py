"""Long vector set searches: each runs in a thread while its client is blocked.

VSIM runs like any other command and signals when its search is a long one (`node.engine.vectors.similar`).
In transactions and scripts, where a client cannot block, the search runs inline.
"""

import os
from threading import Thread
from typing import cast

import trio

from node.client.blocks import Block
from node.client.client import Client
from node.client.registry import Clients
from node.config.config import Config
from node.config.table import VSET_FORCE_SINGLE_THREADED_EXECUTION
from node.engine.vectors.similar import LongSearch, begun_search
from node.engine.vectors.threads import Threads
from node.registry.command import Command

BLOCKED_KIND = b"search"


class VsimJobs:
    """One per node."""

    def __init__(self, config: Config, clients: Clients) -> None:
        self._config = config
        self._clients = clients
        self._work: Threads | None = None  # set while `run` is there to collect results
        self._threads: list[Thread] = []  # the peak number of concurrent searches, at most one per core
        self._going: dict[LongSearch, tuple[Client, Block, int]] = {}  # with the protocol's version

    async def run(self) -> None:
        """The task; runs until cancelled."""
        self._work = work = Threads()
        try:
            while True:
                await trio.lowlevel.wait_readable(work.alarm)
                for search in cast("list[LongSearch]", work.done()):
                    self._end(search)
        finally:
            self._work = None
            for search in self._going:
                search.stop()
            work.close()
            for thread in self._threads:
                thread.join()
            for search in self._going:  # no reply: their results are incomplete
                search.close()

    def answer(self, client: Client, search: LongSearch) -> bytes | Block:
        """The reply to `client`, or its block."""
        version = client.reply.version
        if self._work is None or self._config[VSET_FORCE_SINGLE_THREADED_EXECUTION] or not client.may_block:
            search.run()
            return _reply(search, version)
        block = Block(BLOCKED_KIND, None, lambda: b"", search.stop, may_time_out=False)
        self._going[search] = client, block, version
        if len(self._threads) < min(len(self._going), os.cpu_count() or 1):
            self._threads.append(Thread(target=self._work.serve, name="search", daemon=True))
            self._threads[-1].start()
        search.run_in(self._work)
        return block

    def _end(self, search: LongSearch) -> None:
        client, block, version = self._going.pop(search)
        if client.blocked is block:
            with self._clients.working_for([client]):
                self._clients.unblock(client, _reply(search, version))
        else:
            search.close()


def _reply(search: LongSearch, version: int) -> bytes:
    try:
        return search.reply(version)
    finally:
        search.close()


class VsimHandler:
    """Runs VSIM in place of its handler, `func`."""

    __slots__ = ("_searches", "func")

    def __init__(self, searches: VsimJobs, command: Command) -> None:
        self._searches = searches
        self.func = command.run

    def __call__(self, client: Client, argv: list[bytes]) -> bytes | Block:
        reply = self.func(client, argv)
        return reply if type(reply) is bytes else self._searches.answer(client, begun_search(argv))
