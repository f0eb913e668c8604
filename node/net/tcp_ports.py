"""The client ports: a plain one and a TLS one, on all addresses of `bind`."""

from functools import partial

from node.config import table as directives
from node.config.config import Config
from node.config.directive import ConfigError, Directive
from node.net.listen import Accepted, Listener, ListenerDeps, ListenError, set_tcp_options, tcp_listeners
from node.net.loop import EventLoop


class TcpPort:
    """The listening sockets for the port in the directive `port`."""

    def __init__(
        self,
        port: Directive[int],
        *,
        accepts_per_turn: Directive[int],
        config: Config,
        deps: ListenerDeps,
        loop: EventLoop,
        accepted: Accepted,
        is_shared: bool = False,
    ) -> None:
        self._is_shared = is_shared
        self._is_wanted = False
        self._port = port
        self._accepts_per_turn = accepts_per_turn
        self._config = config
        self._deps = deps
        self._loop = loop
        self._accepted = accepted
        self._listeners: list[Listener] = []
        self._bound: tuple[tuple[str, ...], int] = ((), 0)
        config.on_change_of((directives.BIND, port), self._open_again)
        config.on_change(directives.TCP_KEEPALIVE, self._follow_keepalive)

    @property
    def is_open(self) -> bool:
        return bool(self._listeners)

    def open(self) -> None:
        """Raises ListenError."""
        self._is_wanted = True
        self._listen(self._config[directives.BIND], self._config[self._port])

    def check(self) -> None:
        """Raises ListenError if `open` would. It does not listen, which would take others' connections."""
        port = self._config[self._port]
        for each in tcp_listeners(self._config[directives.BIND], port, None, is_shared=self._is_shared):
            each.close()

    def accept_queued(self) -> None:
        """Accepts the connections that `close` would reset."""
        for listener in self._listeners:
            listener.accept(self._config[directives.TCP_BACKLOG])

    def close(self) -> None:
        self._is_wanted = False
        for listener in self._listeners:
            self._loop.remove(listener.socket.fileno())
            listener.close()
        self._listeners.clear()

    def _listen(self, addresses: tuple[str, ...], port: int) -> None:
        config = self._config
        per_turn = partial(config.values.__getitem__, self._accepts_per_turn)  # without the interpreter
        if port:
            for each in tcp_listeners(
                addresses, port, config[directives.TCP_BACKLOG], is_shared=self._is_shared
            ):
                set_tcp_options(each, config[directives.TCP_KEEPALIVE])
                listener = Listener(each, self._accepted, per_turn, self._deps)
                self._listeners.append(listener)
                self._loop.add_to_all(each.fileno(), listener)
        self._bound = (addresses, port)

    def _follow_keepalive(self, keepalive_s: int) -> None:
        for listener in self._listeners:
            set_tcp_options(listener.socket, keepalive_s)

    def _open_again(self) -> None:
        """Reopens the sockets after CONFIG SET. On failure, restores the old ones and raises ConfigError."""
        if not self._is_wanted:
            return
        before = self._bound
        self.close()
        try:
            self.open()
        except ListenError as error:
            self._deps.warn(str(error))
            self._listen(*before)
            if before[1] != self._config[self._port]:
                raise ConfigError("Unable to listen on this port. Check server logs.") from None
            raise ConfigError("Failed to bind to specified addresses.") from None
