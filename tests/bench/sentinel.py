"""What clients feel when sentinels replace a primary, and what a sentinel costs.

    python tests/bench/sentinel.py [--tries 10] [--kind shoal|redis] [--servers shoal|redis]
        [--what kill,pause,order,cpu] [--down-after 5000]

One primary, two replicas and three sentinels of one kind. A client of redis-py's Sentinel writes all the
time, a try every few milliseconds.

kill, pause   from the signal to the first write that is acknowledged
order         SENTINEL FAILOVER: how long no write was acknowledged, and how many that were are lost
cpu           of a sentinel that watches 100 primaries, with two others beside it, over 20 seconds
"""

import argparse
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import redis
from redis.sentinel import Sentinel

ROOT = Path(__file__).resolve().parents[2]
NAME = "mymaster"
PERIOD_S = 0.002
WATCHED = 100
WARM_S = 15.0
CPU_S = 20.0
SETTLE_S = 60.0


class Site:
    """Processes on ports from `first` on."""

    def __init__(self, directory: str, kind: str, servers: str, first: int, down_after_ms: int) -> None:
        self.directory = Path(directory)
        self.kinds = {"sentinel": kind, "server": servers}
        self.first = first
        self.down_after_ms = down_after_ms
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.ports = [first, first + 4, first + 8]
        self.sentinel_ports = [first + 12, first + 16, first + 20]

    def run(self, role: str, port: int, *arguments: str) -> None:
        program = [sys.executable, "-m", "node"] if self.kinds[role] == "shoal" else ["redis-server"]
        with (self.directory / f"{port}.log").open("ab") as log:
            self.processes[port] = subprocess.Popen([*program, *arguments], stdout=log, stderr=log, cwd=ROOT)
        client = redis.Redis(port=port)
        while True:
            try:
                client.ping()
                return client.close()
            except redis.RedisError:
                if self.processes[port].poll() is not None:
                    raise SystemExit((self.directory / f"{port}.log").read_text()) from None
                time.sleep(0.02)

    def server(self, port: int, primary: int | None) -> None:
        place = self.directory / f"data-{port}"
        place.mkdir(exist_ok=True)
        follows = ["--replicaof", f"127.0.0.1 {primary}"] if primary else []
        options = ["--port", str(port), "--bind", "127.0.0.1", "--save", "", "--dir", str(place)]
        self.run("server", port, *options, *follows)

    def sentinel(self, port: int, primaries: dict[str, int]) -> None:
        lines = [f"port {port}", "bind 127.0.0.1"]
        for name, at in primaries.items():
            lines.append(f"sentinel monitor {name} 127.0.0.1 {at} 2")
            lines.append(f"sentinel down-after-milliseconds {name} {self.down_after_ms}")
        file = self.directory / f"{port}.conf"
        file.write_text("\n".join(lines) + "\n")
        self.run("sentinel", port, str(file), "--sentinel")

    def begin(self) -> None:
        for port in self.ports:
            self.server(port, None if port == self.first else self.first)
        for port in self.sentinel_ports:
            self.sentinel(port, {NAME: self.first})

    def finder(self) -> Sentinel:
        return Sentinel([("127.0.0.1", port) for port in self.sentinel_ports], socket_timeout=0.5)

    def settle(self) -> int:
        """Waits until all sentinels agree and all replicas are in step; the primary's port."""
        clients = [redis.Redis(port=port, decode_responses=True) for port in self.sentinel_ports]
        end_s = time.monotonic() + SETTLE_S
        try:
            while time.monotonic() < end_s:
                states = [client.sentinel_master(NAME) for client in clients]
                replicas = [each for client in clients for each in client.sentinel_slaves(NAME)]
                in_step = [each for each in replicas if each["master-link-status"] == "ok"]
                if (
                    len({state["port"] for state in states}) == 1
                    and all(state["num-other-sentinels"] == 2 for state in states)
                    and not any("failover" in flag for state in states for flag in state["flags"].split(","))
                    and len(in_step) == 6
                ):
                    return int(states[0]["port"])
                time.sleep(0.1)
            raise SystemExit(f"not settled within {SETTLE_S:g} s: {states}")
        finally:
            for client in clients:
                client.close()

    def end(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()


def until_written(site: Site, harm: int) -> float:
    """Seconds from the signal to the first write."""
    port = site.settle()
    client = site.finder().master_for(NAME, socket_timeout=0.1)
    client.set("key", "before")
    began_s = time.monotonic()
    site.processes[port].send_signal(harm)
    while True:
        try:
            client.set("key", "after")
            break
        except redis.RedisError:
            time.sleep(PERIOD_S)
    took_s = time.monotonic() - began_s
    client.close()
    if harm == signal.SIGKILL:
        site.processes[port].wait()
        site.server(port, None)
    else:
        site.processes[port].send_signal(signal.SIGCONT)
    return took_s


def order(site: Site) -> tuple[float, int]:
    """The longest time between two acknowledged writes, and how many of these are lost."""
    site.settle()
    client = site.finder().master_for(NAME, socket_timeout=5.0)
    client.delete("count")
    asked = redis.Redis(port=site.sentinel_ports[0])
    began_s = last_s = time.monotonic()
    longest_s, acknowledged, is_asked = 0.0, 0, False
    while last_s - began_s < 3.0:
        if not is_asked and last_s - began_s > 0.5:
            asked.execute_command("SENTINEL", "FAILOVER", NAME)
            is_asked = True
        try:
            client.incr("count")
        except redis.RedisError:
            time.sleep(PERIOD_S)
            continue
        acknowledged += 1
        now_s = time.monotonic()
        longest_s, last_s = max(longest_s, now_s - last_s), now_s
    lost = acknowledged - int(client.get("count") or 0)
    client.close()
    asked.close()
    return longest_s, lost


def cpu(site: Site) -> float:
    """The share of a core. The primaries are redis-servers, which take the least themselves."""
    site.kinds["server"] = "redis"
    ports = range(site.first + 30, site.first + 30 + WATCHED)
    for port in ports:
        site.server(port, None)
    for port in site.sentinel_ports:
        site.sentinel(port, {f"primary-{port}": port for port in ports})
    time.sleep(WARM_S)
    pid = site.processes[site.sentinel_ports[0]].pid
    before, began_s = _cpu_s(pid), time.monotonic()
    time.sleep(CPU_S)
    return (_cpu_s(pid) - before) / (time.monotonic() - began_s)


def _cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--tries", type=int, default=10)
    parser.add_argument("--kind", choices=("shoal", "redis"), default="shoal")
    parser.add_argument("--servers", choices=("shoal", "redis"), default="shoal")
    parser.add_argument("--what", default="kill,pause,order,cpu")
    parser.add_argument("--down-after", type=int, default=5000)
    parser.add_argument("--first-port", type=int, default=20_000)
    options = parser.parse_args()
    for what in options.what.split(","):
        with tempfile.TemporaryDirectory() as directory:
            site = Site(directory, options.kind, options.servers, options.first_port, options.down_after)
            try:
                _measure(site, what, options.tries)
            finally:
                site.end()


def _measure(site: Site, what: str, tries: int) -> None:
    if what == "cpu":
        print(f"cpu: {100 * cpu(site):.1f} % of a core with {WATCHED} primaries", flush=True)
        return
    site.begin()
    if what == "order":
        found = [order(site) for _ in range(tries)]
        _print("order", [gap_s for gap_s, _ in found], f", {sum(lost for _, lost in found)} writes lost")
    else:
        harm = {"kill": signal.SIGKILL, "pause": signal.SIGSTOP}[what]
        _print(what, [until_written(site, harm) for _ in range(tries)])


def _print(what: str, found: list[float], more: str = "") -> None:
    low, middle, high = min(found), statistics.median(found), max(found)
    print(
        f"{what}: {low:.3f} / {middle:.3f} / {high:.3f} s (min / median / max of {len(found)}){more}",
        flush=True,
    )


if __name__ == "__main__":
    main()
