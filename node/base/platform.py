"""The Python calls that differ between Linux and other systems. platform.pxd has those of C.

The portable implementation is used outside Linux, or if the variable SHOAL_PORTABLE is set, as
`make portable` does. docs/compatibility.md lists what differs for users.
"""

import os
import select
import socket
import struct
import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Protocol

IS_LINUX = sys.platform == "linux" and "SHOAL_PORTABLE" not in os.environ

if sys.platform == "darwin":
    TCP_KEEPIDLE = socket.TCP_KEEPALIVE
else:
    TCP_KEEPIDLE = socket.TCP_KEEPIDLE


class Poller(Protocol):
    """What we use of `select.epoll`. Events are POLLIN and POLLOUT; `fileno` is readable if there are any."""

    def register(self, fd: int, events: int, /) -> None: ...
    def modify(self, fd: int, events: int, /) -> None: ...
    def unregister(self, fd: int, /) -> None: ...
    def poll(self, timeout_s: float, /) -> list[tuple[int, int]]: ...
    def fileno(self) -> int: ...
    def close(self) -> None: ...


if sys.platform == "linux" and IS_LINUX:  # the first condition is for the type checker
    DESCRIPTORS_MAX = 1 << 40

    _PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
    _PR_SET_THP_DISABLE = 41
    _TCP_INFO = struct.Struct("52xII8xI")  # tcpi_last_data_recv, tcpi_last_ack_recv, tcpi_rtt
    _STATE, _THREADS, _START_TIME, _ARG_START, _ARG_END = 0, 17, 19, 45, 46  # in `_status_of`

    def new_poller() -> Poller:
        return select.epoll()

    def nonblocking_socket(family: int) -> socket.socket:
        return socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)

    def hides_listener(family: int, address: tuple[Any, ...]) -> bool:  # noqa: ARG001
        """Whether somebody listens on an address that could be bound. Linux refuses such a bind."""
        return False

    def tcp_silence_ms(peer: socket.socket) -> int:
        """How long ago a connection last got data or an acknowledgement, less its round-trip time."""
        info = peer.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        data_ms, ack_ms, rtt_us = _TCP_INFO.unpack(info.ljust(_TCP_INFO.size, b"\0"))  # qemu-user has less
        return max(int(min(data_ms, ack_ms) - rtt_us // 1000), 0)

    def tcp_retransmissions(peer: socket.socket) -> int:
        """How often the oldest unacknowledged segment has timed out (tcpi_retransmits)."""
        return peer.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 4)[2]

    def sync_data(fd: int) -> None:
        os.fdatasync(fd)

    def release_cache(fd: int) -> None:
        """Drops a file's clean pages from the page cache, and starts writing the dirty ones."""
        with suppress(OSError):  # it is only advice
            os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)

    def path_of_descriptor(fd: int) -> str:
        """The present path of an open file, if it still has one; empty if that cannot be told."""
        try:
            return os.readlink(f"/proc/self/fd/{fd}")
        except OSError:
            return ""

    def processor_count() -> int:
        """How many this process may run on."""
        return len(os.sched_getaffinity(0))

    def disable_huge_pages() -> None:
        """Disables transparent huge pages for this process and its children. Raises OSError."""
        import ctypes  # ctl does without it

        if ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_THP_DISABLE, *map(ctypes.c_ulong, (1, 0, 0, 0))):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    def show_command(args: Sequence[str]) -> None:
        """Makes `ps` show `args` for this process, if they fit into the memory of its arguments."""
        import ctypes

        status = _status_of("self")
        if len(status) <= _ARG_END:  # qemu-user leaves these out
            return
        begin, end = int(status[_ARG_START]), int(status[_ARG_END])
        shown = b"".join(os.fsencode(arg) + b"\0" for arg in args)
        if 0 < len(shown) <= end - begin:
            ctypes.memmove(begin, shown.ljust(end - begin, b"\0"), end - begin)

    def resident_bytes() -> tuple[int, int]:
        """Private and all resident memory; 0 while there is no descriptor to read them with."""
        try:
            statm = os.open("/proc/self/statm", os.O_RDONLY)  # three system calls; `open` makes nine
        except OSError:
            return 0, 0
        try:
            _, resident, shared, *_ = os.read(statm, 256).split()
        finally:
            os.close(statm)
        return (int(resident) - int(shared)) * _PAGE_BYTES, int(resident) * _PAGE_BYTES

    def boot_id() -> str:
        """Changes with every boot of the machine. Raises OSError."""
        with open("/proc/sys/kernel/random/boot_id", "rb") as file:
            return file.read().decode().strip()

    def birth_of(pid: int) -> str | None:
        """What tells a process from others that have had its id; None if it is gone or a zombie.

        A zombie's other threads may still have its sockets open, so it counts only once they have exited.
        Cluster files record it. Unlike psutil's start time, it stays the same when the clock is set.
        """
        try:
            status = _status_of(str(pid))
            has_exited = status[_STATE] in b"ZX" and int(status[_THREADS]) <= 1
            return None if has_exited else f"{boot_id()}:{int(status[_START_TIME])}"
        except FileNotFoundError, ProcessLookupError:
            return None

    def _status_of(process: str) -> list[bytes]:
        """The fields after the name, which may contain anything, including spaces and parentheses."""
        with open(f"/proc/{process}/stat", "rb") as stat:
            return stat.read().rpartition(b")")[2].split()

else:
    import selectors

    import psutil

    DESCRIPTORS_MAX = 10_239  # what node/net/poller.h can poll; macOS may refuse a higher limit on open files

    _CONNECT_S = 0.1
    _TO_SELECTOR = {
        select.POLLIN: selectors.EVENT_READ,
        select.POLLOUT: selectors.EVENT_WRITE,
        select.POLLIN | select.POLLOUT: selectors.EVENT_READ | selectors.EVENT_WRITE,
    }
    _FROM_SELECTOR = {theirs: ours for ours, theirs in _TO_SELECTOR.items()}

    class _SelectorPoller:
        """Imitates epoll with a selector, which on macOS is a kqueue."""

        def __init__(self) -> None:
            self._selector = selectors.DefaultSelector()

        def register(self, fd: int, events: int) -> None:
            self._selector.register(fd, _TO_SELECTOR[events])

        def modify(self, fd: int, events: int) -> None:
            self._selector.modify(fd, _TO_SELECTOR[events])

        def unregister(self, fd: int) -> None:
            self._selector.unregister(fd)

        def poll(self, timeout_s: float) -> list[tuple[int, int]]:
            return [(key.fd, _FROM_SELECTOR[events]) for key, events in self._selector.select(timeout_s)]

        def fileno(self) -> int:
            return self._selector.fileno()

        def close(self) -> None:
            self._selector.close()

    def new_poller() -> Poller:
        return _SelectorPoller()

    def nonblocking_socket(family: int) -> socket.socket:
        made = socket.socket(family, socket.SOCK_STREAM)
        made.setblocking(False)
        return made

    def hides_listener(family: int, address: tuple[Any, ...]) -> bool:
        """Whether another process already listens at this address.

        With SO_REUSEADDR, macOS binds one address of a port that another process has on all addresses.
        """
        with socket.socket(family, socket.SOCK_STREAM) as probe:
            probe.settimeout(_CONNECT_S)
            return probe.connect_ex(address) == 0

    def tcp_silence_ms(peer: socket.socket) -> int:  # noqa: ARG001
        """The kernel does not say."""
        return 0

    def tcp_retransmissions(peer: socket.socket) -> int:  # noqa: ARG001
        return 0

    def sync_data(fd: int) -> None:
        os.fsync(fd)

    def release_cache(fd: int) -> None:
        """Does nothing: macOS has no posix_fadvise."""

    def path_of_descriptor(fd: int) -> str:  # noqa: ARG001
        """POSIX has no such call."""
        return ""

    def processor_count() -> int:
        return os.cpu_count() or 1

    def disable_huge_pages() -> None:
        """Transparent huge pages are a feature of Linux."""

    def show_command(args: Sequence[str]) -> None:
        """Does nothing: `ps` goes on showing the parent's command."""

    def resident_bytes() -> tuple[int, int]:
        """Private memory cannot be told apart at a low cost."""
        try:
            resident = psutil.Process().memory_info().rss
        except psutil.Error, OSError:
            return 0, 0
        return resident, resident

    def boot_id() -> str:
        """Returns an ID of the machine's current boot. It also changes when the clock is set."""
        return f"booted-{psutil.boot_time():.0f}"

    def birth_of(pid: int) -> str | None:
        try:
            process = psutil.Process(pid)
            has_exited = process.status() == psutil.STATUS_ZOMBIE and process.num_threads() <= 1
            return None if has_exited else f"{process.create_time():.6f}"
        except psutil.NoSuchProcess, psutil.AccessDenied:  # ours belong to this user
            return None
