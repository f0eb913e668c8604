"""The processes of one setup, and the faults that a test has given them.

Each public coroutine answers the request of that name from `shoal.testing.setups`. A server is named by its
index, which is also the distance of its port from the first. All may raise CtlError, LinkError, ReplyError.
"""

from __future__ import annotations

import signal
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from urllib.parse import quote

import psutil
import trio

from ctl.errors import CtlError
from ctl.execute.create import credentials_of
from ctl.execute.fleet import Credentials, Fleet, concurrently
from ctl.execute.local import cluster as local
from ctl.execute.local.cluster import LocalCluster, LocalNode
from ctl.execute.local.node_conf import Directive, parse_options
from ctl.execute.local.processes import send_signal
from ctl.execute.restart import start_again
from ctl.snapshot import Address
from node.resp.client import LinkError, ReplyError
from shoal.testing.setups import HOST, TIMEOUT_S
from shoal.testing.supervisor.cleaning import Condition, condition_of, empty
from shoal.testing.supervisor.ports import reserve

STOPPED_EVERY_S = 0.001
RESET_TIMEOUT_S = 5.0
"""A server that takes longer to answer is replaced: the test may have left it busy."""


def ignore(_event: object) -> None:
    """Takes the progress reports of ctl's functions."""


class Rig(ABC):
    """`directory` is for ctl's record and the nodes' files. `_shape` has the numbers of its setup."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._reserved = ExitStack()
        self._shape: tuple[int, ...] = ()
        self._first_port = 0
        self._directives: tuple[Directive, ...] = ()
        self._credentials = Credentials()
        self._pristine: tuple[object, dict[Address, Condition]] | None = None
        self._paused: set[int] = set()
        self._offset_ms = 0

    # What differs between setups

    def _defaults(self) -> dict[str, str]:
        """Directives, unless the test gives others."""
        return {"save": "", "shutdown-on-sigterm": "save", "enable-debug-command": "local"}

    @abstractmethod
    def _port_count(self) -> int: ...

    @abstractmethod
    async def _create(self) -> None:
        """Starts all processes, and returns when they serve clients."""

    @abstractmethod
    async def _topology(self, fleet: Fleet) -> object:
        """Who has which role, in a form that stays equal as long as nothing happens."""

    @abstractmethod
    async def settle(self, timeout_s: float) -> None: ...

    # Life cycle

    async def start(self, options: Sequence[str], first_port: int | None, *shape: int) -> None:
        self._shape = shape
        self._first_port = reserve(self._port_count(), self._reserved) if first_port is None else first_port
        self._directives = tuple((self._defaults() | dict(parse_options(options, ()))).items())
        self._credentials = credentials_of(Credentials(), self._directives)
        await self._renew()

    async def reset(self) -> None:
        if self._pristine:
            with suppress(CtlError, LinkError, ReplyError):  # a server is gone, stuck or has a new password
                async with Fleet(self._credentials, timeout_s=RESET_TIMEOUT_S) as fleet:
                    if await self._state(fleet) == self._pristine:
                        await concurrently(partial(empty, fleet, *each) for each in self._pristine[1].items())
                        self._offset_ms = 0
                        return
        await self._renew()

    async def destroy(self) -> None:
        self._pristine, self._paused, self._offset_ms = None, set(), 0
        if (record := local.load(self._directory)) is not None:
            await _kill(record.nodes)
            local.remove(record)

    async def _renew(self) -> None:
        await self.destroy()
        await self._create()
        async with self._fleet() as fleet:
            self._pristine = await self._state(fleet)

    async def _state(self, fleet: Fleet) -> tuple[object, dict[Address, Condition]]:
        conditions: dict[Address, Condition] = {}

        async def look(server: Address) -> None:
            conditions[server] = await condition_of(fleet, server)

        await concurrently(partial(look, Address(HOST, node.port)) for node in self._record().servers)
        return await self._topology(fleet), conditions

    # One server

    async def port(self, index: int) -> int:
        return self._first_port + index

    async def url(self, index: int) -> str:
        password = self._credentials.password
        login = f":{quote(password, safe='')}@" if password else ""
        return f"redis://{login}{self._address(index)}"

    async def log(self, index: int) -> str:
        record = self._record()
        return record.log_path(record.nodes[index]).read_text(errors="replace")

    async def kill(self, index: int) -> None:
        self._pristine = None
        await _kill([self._record().nodes[index]])
        self._paused.discard(index)

    async def pause(self, index: int) -> None:
        node = self._record().nodes[index]
        if not (node.process and node.running):
            raise CtlError(f"{self._address(index)} is not running")
        self._pristine = None
        _signal(node, signal.SIGSTOP)
        self._paused.add(index)
        with suppress(psutil.NoSuchProcess):  # its worker threads serve until the signal has taken effect
            while node.running and psutil.Process(node.process.pid).status() != psutil.STATUS_STOPPED:
                await trio.sleep(STOPPED_EVERY_S)

    async def resume(self, index: int) -> None:
        self._continue(index)
        await self._impose()

    async def restart(self, index: int) -> None:
        self._pristine = None
        self._continue(index)
        if await local.stop([self._record().nodes[index]], timeout_s=TIMEOUT_S):
            raise CtlError(f"{self._address(index)} did not exit when asked to")
        await self._start_again([self._first_port + index])

    # All servers

    async def heal(self) -> None:
        for index in list(self._paused):
            self._continue(index)
        await self._start_again([node.port for node in self._record().nodes])
        await self.settle(TIMEOUT_S)

    async def advance_clock(self, by_ms: int) -> None:
        async with self._fleet() as fleet:
            await self._set_clocks(fleet, self._offset_ms + by_ms)

    async def _set_clocks(self, fleet: Fleet, offset_ms: int) -> None:
        await concurrently(partial(_set_clock, fleet, server, offset_ms) for server in self._responsive())
        self._offset_ms = offset_ms

    async def _impose(self) -> None:
        """Brings servers that were paused or down up to date with what the test has ordered meanwhile."""
        async with self._fleet() as fleet:
            await self._set_clocks(fleet, self._offset_ms)

    async def _start_again(self, ports: Sequence[int]) -> None:
        async with self._fleet() as fleet:
            await start_again(self._record(), ports, fleet)
        await self._impose()

    def _continue(self, index: int) -> None:
        _signal(self._record().nodes[index], signal.SIGCONT)
        self._paused.discard(index)

    def _responsive(self, *, sentinels: bool = False) -> list[Address]:
        """The nodes, or the sentinels, that are neither down nor paused."""
        return [
            self._address(index)
            for index, node in enumerate(self._record().nodes)
            if node.is_sentinel is sentinels and index not in self._paused and node.running
        ]

    def _record(self) -> LocalCluster:
        record = local.load(self._directory)
        if record is None:
            raise CtlError(f"{self._directory} has been removed")
        return record

    def _fleet(self) -> Fleet:
        return Fleet(self._credentials, timeout_s=TIMEOUT_S)

    def _address(self, index: int) -> Address:
        return Address(HOST, self._first_port + index)

    def _index(self, address: Address | None) -> int:
        if address is None or not 0 <= address.port - self._first_port < len(self._record().nodes):
            raise CtlError(f"{address} is not one of the servers that were started")
        return address.port - self._first_port


async def _set_clock(fleet: Fleet, server: Address, offset_ms: int) -> None:
    await fleet.call(server, "DEBUG", "CLOCK-OFFSET", offset_ms)


def _signal(node: LocalNode, number: signal.Signals) -> None:
    if node.process:
        send_signal(node.process, number)


async def _kill(nodes: Sequence[LocalNode]) -> None:
    for node in nodes:
        _signal(node, signal.SIGKILL)
    await local.stop(nodes)  # only waits for them
