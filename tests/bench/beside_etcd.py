"""A durable shard of three nodes beside three etcd nodes.

    python tests/bench/beside_etcd.py ETCD [--seconds 2] [--tries 5]

Both sync each write to disk. Clients send one write of 32 bytes after the
other; etcd gets them through its HTTP gateway, which costs it more than gRPC. Rates and latencies are medians
of three rounds, taken in turns. A failure's figure is the time from the signal to the first confirmed write
sent after it, as the median and the longest try. Shoal's node timeout is etcd's election timeout, 1 s.
"""

import argparse
import base64
import json
import os
import selectors
import signal
import socket
import subprocess
import tempfile
import time
from contextlib import ExitStack, suppress
from statistics import median

from local_cluster import wait_for
from tables import heading, row

from shoal.testing import Cluster

ETCD_PORT = 21_620
SET = b"*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n$32\r\n" + b"x" * 32 + b"\r\n"
RETRY_S = 0.02


def post(path, **fields):
    body = json.dumps({name: base64.b64encode(value).decode() for name, value in fields.items()})
    return f"POST /v3/{path} HTTP/1.1\r\nHost: etcd\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


def is_success(reply):
    return reply.startswith((b"+OK", b"HTTP/1.1 200"))


def send(port, request):
    client = socket.create_connection(("127.0.0.1", port), timeout=10)
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    client.sendall(request)
    return client


class Shoal:
    write = SET

    def __init__(self, stack):
        config = {"cluster-node-timeout": 1000}
        self._cluster = stack.enter_context(Cluster(shards=1, replicas=2, voters=True, config=config))
        self._nodes = {node.port: node for node in self._cluster.nodes}

    def ports(self):
        """The leader's first; none until all nodes are in sync."""
        if all(b"shard_is_in_sync:1" in node.call("CLUSTER", "INFO") for node in self._nodes.values()):
            return sorted(self._nodes, key=lambda port: self._nodes[port].call("ROLE")[0])
        return []

    def pid(self, port):
        return self._nodes[port].pid

    def restart(self, port):
        self._nodes[port].kill()
        self._nodes[port].restart()


class Etcd:
    write = post("kv/put", key=b"key", value=b"x" * 32)

    def __init__(self, stack, program):
        self._program, self._directory = program, stack.enter_context(tempfile.TemporaryDirectory())
        self._peers = {port: f"http://127.0.0.1:{port + 3}" for port in range(ETCD_PORT, ETCD_PORT + 3)}
        self._processes = {}
        for port in self._peers:
            self.restart(port)
            stack.callback(self._kill, port)

    def ports(self):
        follows = {}
        with suppress(OSError, KeyError, ValueError):
            for port in self._peers:
                with send(port, post("maintenance/status")) as client:
                    status = json.loads(client.recv(4096).partition(b"\r\n\r\n")[2])
                follows[port] = status["leader"] != status["header"]["member_id"]
            return sorted(follows, key=follows.get)
        return []

    def pid(self, port):
        return self._processes[port].pid

    def _kill(self, port):
        if process := self._processes.pop(port, None):
            process.kill()
            process.wait()

    def restart(self, port):
        self._kill(port)
        options = {
            "name": port,
            "data-dir": f"{self._directory}/{port}",
            "initial-cluster": ",".join(f"{name}={url}" for name, url in self._peers.items()),
            **dict.fromkeys(("listen-client-urls", "advertise-client-urls"), f"http://127.0.0.1:{port}"),
            **dict.fromkeys(("listen-peer-urls", "initial-advertise-peer-urls"), self._peers[port]),
        }
        arguments = [f"--{name}={value}" for name, value in options.items()]
        self._processes[port] = subprocess.Popen([self._program, *arguments], stderr=subprocess.DEVNULL)


def settled_ports(system):
    wait_for(system.ports, "all nodes are in sync")
    return system.ports()


def measure(port, request, client_count, seconds):
    """Writes a second, and their median latency in milliseconds."""
    took_ms, end_s = [], time.perf_counter() + seconds
    with selectors.DefaultSelector() as selector, ExitStack() as stack:
        sent_s = {stack.enter_context(send(port, request)): time.perf_counter() for _ in range(client_count)}
        for client in sent_s:
            selector.register(client, selectors.EVENT_READ, client)
        while time.perf_counter() < end_s:
            for client in (key.data for key, _ in selector.select(1)):
                assert is_success(reply := client.recv(4096)), reply
                took_ms.append((time.perf_counter() - sent_s[client]) * 1000)
                sent_s[client] = time.perf_counter()
                client.sendall(request)
    return len(took_ms) / seconds, median(took_ms)


def outage_s(system, position, signal_number):
    """Every few milliseconds each survivor gets a new write, so no client's timeout is measured."""
    ports = settled_ports(system)
    measure(ports[0], system.write, 1, seconds=1)
    pid = system.pid(victim := ports.pop(position))
    os.kill(pid, signal_number)
    start_s = due_s = time.perf_counter()
    with selectors.DefaultSelector() as selector, ExitStack() as stack:
        stack.callback(system.restart, victim)
        while time.perf_counter() < start_s + 8:
            if time.perf_counter() >= due_s:
                due_s += RETRY_S
                for port in ports:
                    selector.register(stack.enter_context(send(port, system.write)), selectors.EVENT_READ)
            for key, _ in selector.select(due_s - time.perf_counter()):
                if is_success(selector.unregister(key.fileobj).fileobj.recv(4096)):
                    return time.perf_counter() - start_s
    raise TimeoutError("no write was confirmed")


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("etcd")
    parser.add_argument("--seconds", type=float, default=2, help="of a round of writes")
    parser.add_argument("--tries", type=int, default=5, help="of each failure")
    options = parser.parse_args()
    with ExitStack() as stack:
        systems = {"Shoal": Shoal(stack), "etcd": Etcd(stack, options.etcd)}
        targets = {name: (settled_ports(system)[0], system.write) for name, system in systems.items()}
        print(heading("", *targets))
        for clients, count in (("one client", 1), ("50 clients", 50)):
            rounds = [[measure(*each, count, options.seconds) for each in targets.values()] for _ in range(3)]
            medians = (map(median, zip(*runs, strict=True)) for runs in zip(*rounds, strict=True))
            print(row(f"writes, {clients}", *(f"{rate:,.0f}/s, {ms:.2f} ms" for rate, ms in medians)))
        for position, role in enumerate(("leader", "follower")):
            for fault, signal_number in (("killed", signal.SIGKILL), ("hangs", signal.SIGSTOP)):
                cells = []
                for system in systems.values():
                    times_s = [outage_s(system, position, signal_number) for _ in range(options.tries)]
                    cells.append(f"{median(times_s):.2f} s ({max(times_s):.2f})")
                print(row(f"first write, {role} {fault}", *cells))


if __name__ == "__main__":
    main()
