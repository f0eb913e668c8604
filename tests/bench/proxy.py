"""The CPU that a request costs on a proxy port: for the node's own slot, and forwarded, beside twemproxy.

The clients are those of workers.py. All set-ups take turns, and figures are medians.

    python tests/bench/proxy.py [--loads get-1,set-100] [--rounds 9] [--seconds 0.5]
"""

import argparse
import contextlib
import socket
import statistics
import subprocess

from bench import Measured, cluster_of, free_port, wait_for
from peer import SHOAL
from workers import CLIENTS, VALUE, Load, Sender, all_keys, any_key, drive, started

from programs import find

LOADS = {
    **{f"get-{n}": Load(n, lambda client: ("GET", any_key(client)), all_keys) for n in (1, 16, 100)},
    **{f"set-{n}": Load(n, lambda client: ("SET", any_key(client), VALUE)) for n in (1, 16, 100)},
    "set-10kB": Load(1, lambda client: ("SET", f"long:{client}", "v" * 10_000)),
    "mget-10": Load(1, lambda client: ("MGET", *[any_key(client) for _ in range(10)]), all_keys),
    "mget-100": Load(1, lambda client: ("MGET", *[any_key(client) for _ in range(100)]), all_keys),
}
PAIRS = (("own slot", "ordinary port"), ("forwarded", "twemproxy"))


def at_port(pid: int, port: int) -> Measured:
    wait_for(lambda: is_listening(port), f"port {port} is open")
    return Measured(f"port {port}", port, pid)


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def start_all(stack: contextlib.ExitStack) -> dict[str, Measured]:
    cluster = stack.enter_context(cluster_of(SHOAL, None, "--cluster-proxy-port", str(port := free_port())))
    [owner] = cluster.nodes
    setups = {"ordinary port": at_port(owner.pid, owner.port), "own slot": at_port(owner.pid, port)}
    other = cluster.join(cluster.start_node(config={"cluster-proxy-port": (port := free_port())}))
    setups["forwarded"] = at_port(other.pid, port)
    if program := find("nutcracker"):
        behind, port = stack.enter_context(started(SHOAL)), free_port()
        conf = cluster.directory / "nutcracker.yml"
        conf.write_text(
            f"pool:\n  listen: 127.0.0.1:{port}\n  redis: true\n  servers:\n   - 127.0.0.1:{behind.port}:1\n"
        )
        options = ("-c", conf, "-a", "127.0.0.1", "-s", str(free_port()), "-o", conf.with_suffix(".log"))
        twemproxy = stack.enter_context(subprocess.Popen([program, *options]))
        stack.callback(twemproxy.kill)
        setups["twemproxy"] = at_port(twemproxy.pid, port)
    return setups


def cost_us(server: Measured, senders: list[Sender], depth: int, seconds: float) -> float:
    before_s = server.cpu_s()
    requests = depth * drive(senders, seconds)
    return (server.cpu_s() - before_s) / requests * 1e6


def medians(costs: list) -> str:
    ours, theirs = (statistics.median(each) for each in zip(*costs, strict=True))
    return f"{ours:.2f} | {theirs:.2f} | {statistics.median(one / other for one, other in costs):.2f}"


def compare(name: str, setups: dict[str, Measured], rounds: int, seconds: float) -> None:
    load, cells = LOADS[name], []
    for pair in PAIRS:
        if pair[1] not in setups or (name.startswith("mget") and pair[1] == "ordinary port"):
            cells.append(" | | ")
            continue
        senders = {each: [Sender(setups[each], load, number) for number in range(CLIENTS)] for each in pair}
        costs = [
            [cost_us(setups[each], senders[each], load.depth, seconds) for each in pair]
            for _ in range(rounds)
        ]
        cells.append(medians(costs))
        for sender in [sender for each in senders.values() for sender in each]:
            sender.socket.close()
    print(f"| {name} | {' | '.join(cells)} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description="The CPU of requests on a proxy port")
    parser.add_argument("--loads", default=",".join(LOADS))
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=float, default=0.5)
    args = parser.parse_args()
    with contextlib.ExitStack() as stack:
        setups = start_all(stack)
        if "twemproxy" not in setups:
            print("twemproxy is not installed (Debian: apt-get install nutcracker)")
        print("| µs of CPU a request | own slot | ordinary port | ratio | forwarded | twemproxy | ratio |")
        print("|---|---|---|---|---|---|---|")
        for name in args.loads.split(","):
            compare(name, setups, args.rounds, args.seconds)


if __name__ == "__main__":
    main()
