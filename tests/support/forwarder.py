"""A TCP forwarder between two ports of this machine."""

import contextlib
import select
import socket
import threading


class Forwarder:
    """A TCP port that leads to a server, until the link is cut. While `is_open` is false nobody gets in."""

    def __init__(self, target: int) -> None:
        self._target = target
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._pairs: list[tuple[socket.socket, socket.socket]] = []
        self._ended = False
        self.port: int = self._listener.getsockname()[1]
        self.is_open = True
        self._stalled = False
        self._looked = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def cut(self) -> None:
        """Every connection breaks, in the midst of whatever is said."""
        for pair in list(self._pairs):
            for end in pair:
                with contextlib.suppress(OSError):
                    end.shutdown(socket.SHUT_RDWR)

    def stall(self) -> None:
        """From here on nothing passes, and no end hears of it."""
        self._stalled = True
        self._looked.clear()
        self._looked.wait(5)

    def go_on(self) -> None:
        self._stalled = False

    def close(self) -> None:
        self._ended = True
        self.cut()
        self._thread.join()
        for end in (self._listener, *(end for pair in self._pairs for end in pair)):
            end.close()

    def _run(self) -> None:
        while not self._ended:
            stalled = self._stalled
            ends = {} if stalled else {a: b for x, y in self._pairs for a, b in ((x, y), (y, x))}
            if stalled:
                self._looked.set()
            ready, _, _ = select.select([self._listener, *ends], [], [], 0.02)
            for end in ready:
                if end is self._listener:
                    self._accept()
                elif end.fileno() >= 0:
                    self._pass_on(end, ends[end])

    def _accept(self) -> None:
        near, _ = self._listener.accept()
        try:
            far = socket.create_connection(("127.0.0.1", self._target), timeout=5)
        except OSError:
            near.close()
            return
        for end in (near, far):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._pairs.append((near, far))
        if not self.is_open:  # only now, or a cut could fall between the check and the list
            for end in self._pairs.pop():
                end.close()

    def _pass_on(self, source: socket.socket, target: socket.socket) -> None:
        try:
            data = source.recv(65536)
            if data:
                target.sendall(data)
                return
        except OSError:
            pass
        for pair in list(self._pairs):
            if source in pair:
                self._pairs.remove(pair)
                for end in pair:
                    end.close()
