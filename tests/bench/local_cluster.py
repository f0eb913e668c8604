"""What the benchmarks of failures need to drive a cluster that `ctl` runs on this machine."""

import socket
import subprocess
import sys
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CTL = [str(Path(sys.executable).with_name("ctl"))]
PERIOD_S = 0.005


class Link:
    """A blocking RESP connection that never raises: what fails is an answer of None."""

    def __init__(self, port: int) -> None:
        self.port = port
        self._socket: socket.socket | None = None

    def ask(self, *args: str) -> str | None:
        request = f"*{len(args)}\r\n" + "".join(f"${len(a)}\r\n{a}\r\n" for a in args)
        try:
            if self._socket is None:
                self._socket = socket.create_connection(("127.0.0.1", self.port), timeout=0.5)
            self._socket.sendall(request.encode())
            return self._reply()
        except OSError:
            self._socket = None
            return None

    def _reply(self) -> str | None:
        assert self._socket is not None
        data = b""
        while b"\r\n" not in data:
            more = self._socket.recv(65536)
            if not more:
                raise ConnectionError
            data += more
        if data[:1] in (b"$", b"="):
            head, _, body = data.partition(b"\r\n")
            length = int(head[1:])
            while len(body) < length + 2:
                body += self._socket.recv(65536)
            return body[:length].decode()
        return data.split(b"\r\n", 1)[0].decode()


def ctl(directory: str, *args: str) -> str:
    done = subprocess.run(
        [*CTL, "cluster", *args, "--dir", directory], cwd=ROOT, capture_output=True, text=True, check=False
    )
    if done.returncode not in (0, 1):
        raise SystemExit(f"bench: ctl {args[0]} failed: {done.stderr or done.stdout}")
    return done.stdout


def key_of(first: int, last: int) -> str:
    """A key whose slot lies in a range."""
    sys.path.insert(0, str(ROOT))
    from gossip.slots import key_slot

    return next(f"key:{n}" for n in range(100_000) if first <= key_slot(b"key:%d" % n) <= last)


def wait_for(condition, what: str, timeout_s: float = 40.0) -> float:
    start_s = time.monotonic()
    while not condition():
        if time.monotonic() - start_s > timeout_s:
            raise SystemExit(f"bench: gave up waiting until {what}")
        time.sleep(0.02)
    return time.monotonic() - start_s
