"""The processes of one setup, and the faults that a test has given them.

Each public coroutine answers the request of that name from `shoal.testing.setups`. A server is named by its
port. All may raise CtlError, LinkError, ReplyError.

The test may run ctl on the same directory, so nodes, processes and credentials are read from the record.
"""

import os
import shutil
import signal
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from urllib.parse import quote

import psutil
import trio

from ctl.core.execute.connect.fleet import Credentials, Fleet, concurrently
from ctl.core.execute.connect.polling import Polling
from ctl.core.execute.connect.tls import TlsOptions
from ctl.errors import CtlError
from ctl.local.execute import cluster as local
from ctl.local.execute.cluster import LocalCluster, LocalNode
from ctl.local.execute.node_conf import Directive, parse_options
from ctl.local.execute.processes import Process, send_signal
from ctl.membership.execute.create import credentials_of
from ctl.restarts.execute.restart import start_again
from ctl.roles.plan.modes import mode_directives
from ctl.snapshot import Address
from node.base.modes import CACHE_VARIABLE
from node.resp.client import LinkError, Reply, ReplyError
from shoal.testing.link import Error
from shoal.testing.options import NodeOptions, Options
from shoal.testing.setups import HOST, TIMEOUT_S
from shoal.testing.supervisor.cleaning import ServerFingerprint, condition_of, empty
from shoal.testing.supervisor.ports import reserve

STOPPED_EVERY_S = 0.001
RESET_TIMEOUT_S = 5.0
"""A server that takes longer to answer is replaced: the test may have left it busy."""
_ALLOWED = ("bind", "cluster-port", "replicaof")
"""Directives that `ctl cluster create` refuses, and that a test may set."""

type Command = tuple[str | int, ...]
_TRUE_TIME: Command = ("DEBUG", "CLOCK-OFFSET", 0)
NO_FAULT: Command = ("DEBUG", "FAULT", "HEAL")


def ignore(_event: object) -> None:
    """Takes the progress reports of ctl's functions."""


class Rig(ABC):
    """Runs the processes of one setup. `directory` is for ctl's record and the nodes' files."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._reserved = ExitStack()
        self._options = Options(NodeOptions.of({}), (), None)
        self._first_port = 0
        self._pristine: tuple[object, dict[Address, ServerFingerprint]] | None = None
        self._paused: set[Process | None] = set()
        self._imposed: dict[Process | None, tuple[Command, Command]] = {}
        self._offset_ms = 0

    # What differs between setups

    def _defaults(self, _server: tuple[str, ...]) -> dict[str, str]:
        """Directives, unless the test gives others."""
        return {"save": "", "shutdown-on-sigterm": "save", "enable-debug-command": "local"}

    def _port_count(self) -> int:
        return len(self._options.nodes)

    def _faults(self, _record: LocalCluster) -> Mapping[int, Command]:
        """The DEBUG FAULT that is to be in effect, by port."""
        return {}

    def _sides(self, record: LocalCluster) -> Sequence[Sequence[LocalNode]]:
        """The servers, in groups that get their faults one after the other."""
        return [record.servers]

    @abstractmethod
    async def _create(self) -> None:
        """Starts all processes, and returns when they serve clients."""

    @abstractmethod
    async def _topology(self, fleet: Fleet) -> object:
        """Who has which role, in a form that stays equal as long as nothing happens."""

    @abstractmethod
    async def settle(self, timeout_s: float) -> None: ...

    # Life cycle

    async def start(self, options: Options) -> tuple[int, Path]:
        self._options = options
        self._first_port = (
            reserve(self._port_count(), self._reserved) if options.port is None else options.port
        )
        await self._renew()
        return self._first_port, self._directory

    async def reset(self) -> None:
        if self._pristine:
            with suppress(CtlError, LinkError, ReplyError):  # a server is gone, stuck or has a new password
                async with Fleet(self._record().credentials, timeout_s=RESET_TIMEOUT_S) as fleet:
                    if await self._state(fleet) == self._pristine:
                        await concurrently(partial(empty, fleet, *each) for each in self._pristine[1].items())
                        self._offset_ms, self._imposed = 0, {}
                        return
        await self._renew()

    async def destroy(self) -> None:
        self._pristine, self._paused, self._offset_ms, self._imposed = None, set(), 0, {}
        if (record := local.load(self._directory)) is not None:
            await _kill(record.nodes)
            await local.sweep(record)
            shutil.rmtree(self._directory, ignore_errors=True)

    async def _renew(self) -> None:
        await self.destroy()
        await self._create()
        async with self._fleet() as fleet:
            self._pristine = await self._state(fleet)

    async def _state(self, fleet: Fleet) -> tuple[object, dict[Address, ServerFingerprint]]:
        conditions: dict[Address, ServerFingerprint] = {}

        async def look(server: Address) -> None:
            conditions[server] = await condition_of(fleet, server)

        await concurrently(partial(look, Address(HOST, node.port)) for node in self._record().servers)
        return await self._topology(fleet), conditions

    def _server(self, own: NodeOptions) -> tuple[str, ...]:
        return local.server_command(own.server or self._options.common.server)

    def _directives(self, own: NodeOptions) -> tuple[Directive, ...]:
        defaults = {name: [value] for name, value in self._defaults(self._server(own)).items()}
        given = {
            name: values[-1] for name, values in (self._options.common.config | own.config).items() if values
        }
        if local.is_own(self._server(own)) and os.environ.get(CACHE_VARIABLE) != "yes":
            defaults |= {name: [value] for name, value in mode_directives(given, is_cache=False).items()}
        allowed = (*_ALLOWED, "port" if self._options.tls else "tls-port")  # a second port, of the other kind
        return tuple(
            (name, value) if name in allowed else parse_options([f"{name}={value}"], ())[0]
            for name, values in (defaults | self._options.common.config | own.config).items()
            for value in values
        )

    def _first_credentials(self) -> Credentials:
        tls = None
        if self._options.tls:
            ca_file, certificate, key = (os.path.abspath(path) for path in self._options.tls)
            tls = TlsOptions(ca_file=ca_file, certificate=certificate, key=key)
        return credentials_of(Credentials(tls=tls), self._directives(self._options.common))

    # One server

    async def url(self, port: int) -> str:
        credentials = self._record().credentials
        login = f":{quote(credentials.password, safe='')}@" if credentials.password else ""
        return f"{'rediss' if credentials.tls else 'redis'}://{login}{HOST}:{port}"

    async def log(self, port: int) -> str:
        return self._record().log_path(self._node(port)).read_text(errors="replace")

    async def pid(self, port: int) -> int:
        if (process := self._node(port).process) is None:
            raise CtlError(f"{HOST}:{port} has not been started")
        return process.pid

    async def node_id(self, port: int) -> str:
        return self._record().node_id(self._node(port))

    async def call(self, port: int, command: Command) -> object:
        if self._node(port).process in self._paused:  # waiting would also block the request to resume it
            raise CtlError(f"{HOST}:{port} is paused")
        async with self._fleet() as fleet:
            return _for_the_test(await fleet.call(Address(HOST, port), *command))

    async def kill(self, port: int) -> None:
        self._pristine, node = None, self._node(port)
        await _kill([node])
        self._paused.discard(node.process)

    async def pause(self, port: int) -> None:
        node = self._node(port)
        if not (node.process and node.running):
            raise CtlError(f"{HOST}:{port} is not running")
        self._pristine = None
        _signal(node, signal.SIGSTOP)
        self._paused.add(node.process)
        with suppress(psutil.NoSuchProcess):  # its worker threads serve until the signal has taken effect
            while node.running and psutil.Process(node.process.pid).status() != psutil.STATUS_STOPPED:
                await trio.sleep(STOPPED_EVERY_S)

    async def resume(self, port: int) -> None:
        self._continue(self._node(port))
        await self.impose()

    async def restart(self, port: int) -> None:
        self._pristine, node = None, self._node(port)
        self._continue(node)
        if await local.stop([node], timeout_s=TIMEOUT_S):
            raise CtlError(f"{HOST}:{port} did not exit when asked to")
        await self._start_again([port])

    # All servers

    async def ports(self) -> list[int]:
        return [node.port for node in self._record().nodes]

    async def heal(self) -> None:
        for node in self._record().nodes:
            self._continue(node)
        await self._start_again(await self.ports())
        async with self._fleet() as fleet:
            for server in self._responsive():  # the test may have sent DEBUG FAULT itself
                with suppress(LinkError, ReplyError):  # ctl has just stopped it, or it lacks the command
                    await fleet.call(server, *NO_FAULT)
        await self.settle(TIMEOUT_S)

    async def advance_clock(self, by_ms: int) -> None:
        self._offset_ms += by_ms
        try:
            await self.impose()
        except ReplyError:
            self._offset_ms -= by_ms
            await self.impose()
            raise

    @property
    def is_imposing(self) -> bool:
        """Whether a new process would need `impose`."""
        return bool(self._offset_ms)

    async def impose(self) -> None:
        """Sends the clock offset and the partition to the processes that do not have them yet."""
        record = self._record()
        clock, faults = ("DEBUG", "CLOCK-OFFSET", self._offset_ms), self._faults(record)
        refusals: list[ReplyError] = []

        async def update(node: LocalNode) -> None:
            wanted = (clock, faults.get(node.port, NO_FAULT))
            try:
                for old, new in zip(
                    self._imposed.get(node.process, (_TRUE_TIME, NO_FAULT)), wanted, strict=True
                ):
                    if old != new:
                        await self._send_while_running(node, new)
                self._imposed[node.process] = wanted
            except ReplyError as error:  # raised later, so that no other command is left in flight
                refusals.append(error)

        for side in self._sides(record):
            await concurrently(partial(update, node) for node in side if node.process not in self._paused)
        if refusals:
            raise refusals[0]

    async def _send_while_running(self, node: LocalNode, command: Command) -> None:
        """Sends a command unless the node has exited. It retries: ctl may be starting or stopping it."""
        async for _ in Polling(TIMEOUT_S):
            with suppress(LinkError):
                if node.running:
                    await self.call(node.port, command)
                return
        raise CtlError(f"{HOST}:{node.port} does not answer")

    async def _start_again(self, ports: Sequence[int]) -> None:
        async with self._fleet() as fleet:
            await start_again(self._record(), ports, fleet)
        await self.impose()

    def _continue(self, node: LocalNode) -> None:
        _signal(node, signal.SIGCONT)
        self._paused.discard(node.process)

    def _responsive(self, *, sentinels: bool = False) -> list[Address]:
        """The nodes, or the sentinels, that are neither down nor paused."""
        return [
            Address(HOST, node.port)
            for node in self._record().nodes
            if node.is_sentinel is sentinels and node.process not in self._paused and node.running
        ]

    def _record(self) -> LocalCluster:
        record = local.load(self._directory)
        if record is None:
            raise CtlError(f"{self._directory} has been removed")
        return record

    def _fleet(self) -> Fleet:
        return Fleet(self._record().credentials, timeout_s=TIMEOUT_S)

    def _node(self, port: int) -> LocalNode:
        for node in self._record().nodes:
            if node.port == port:
                return node
        raise CtlError(f"{HOST}:{port} is not one of the servers")

    def _port(self, address: Address | None) -> int:
        if address is None:
            raise CtlError("the server has no address")
        return self._node(address.port).port


def _for_the_test(reply: Reply) -> object:
    """Replaces nested errors, whose class the test's process does not import."""
    if isinstance(reply, list):
        return list(map(_for_the_test, reply))
    return Error(reply.text) if isinstance(reply, ReplyError) else reply


def _signal(node: LocalNode, number: signal.Signals) -> None:
    if node.process:
        send_signal(node.process, number)


async def _kill(nodes: Sequence[LocalNode]) -> None:
    for node in nodes:
        _signal(node, signal.SIGKILL)
    await local.stop(nodes)  # only waits for them
