"""The CPU that a published message costs a cluster of three primaries and three replicas, beside a peer.

The peer has no proxy port, so both of Shoal's ports are compared with its ordinary one. Figures are medians.

    python tests/bench/messages.py [--cpu 0] [--rounds 9]
"""

import argparse
import contextlib
import shlex
import statistics

from bench import AS_THE_PEERS, Measured, encode, free_port, taskset
from peer import PEER, SHOAL, peer_version
from side_by_side import Client, pinned

from shoal.testing import Cluster

TAG = b"{06S}"  # slot 0, which the first node owns
LOADS = {  # the command, its first argument, and the depth of the pipeline
    "SET in pipelines": (b"SET", TAG, 16),
    "PUBLISH, no subscriber": (b"PUBLISH", b"nobody", 1),
    "PUBLISH, a subscriber on another node": (b"PUBLISH", b"one", 1),
    "PUBLISH, subscribers on all nodes": (b"PUBLISH", b"all", 1),
    "the same in pipelines": (b"PUBLISH", b"all", 16),
    "SPUBLISH": (b"SPUBLISH", TAG, 1),
    "SPUBLISH in pipelines": (b"SPUBLISH", TAG, 16),
}
PIPELINES = 500


class Subscribed:
    """A cluster with one subscriber on each node."""

    def __init__(self, cluster: Cluster) -> None:
        self.nodes = [Measured(node.address, node.port, node.pid) for node in cluster.nodes]
        self._subscribers = [Client(node) for node in self.nodes]
        self._subscribers[0].ask("SSUBSCRIBE", TAG)
        self._subscribers[1].ask("SUBSCRIBE", "one")
        for subscriber in self._subscribers:
            subscriber.ask("SUBSCRIBE", "all")

    def cost_us(self, client: Client, command: bytes, name: bytes, depth: int) -> float:
        before_s = sum(node.cpu_s() for node in self.nodes)
        client.run([encode([command, name, b"x" * 100])] * (PIPELINES * depth), depth)
        client.ask("PUBLISH", "all", "end")
        for subscriber in self._subscribers:
            while subscriber.reply()[-1] != b"end":
                pass
        return (sum(node.cpu_s() for node in self.nodes) - before_s) / (PIPELINES * depth) * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description="The CPU of published messages in a whole cluster")
    parser.add_argument("--cpu", help="the core for all nodes")
    parser.add_argument("--rounds", type=int, default=9)
    args = parser.parse_args()
    with pinned(args.cpu), contextlib.ExitStack() as stack:

        def start(command: list[str], first_node: dict[str, int]) -> Subscribed:
            server = shlex.join([*taskset(args.cpu), *command])
            cluster = Cluster(server=server, config=AS_THE_PEERS, node_config=[first_node, *[{}] * 5])
            return Subscribed(stack.enter_context(cluster))

        ours, theirs = start(SHOAL, {"cluster-proxy-port": (port := free_port())}), start(PEER, {})
        proxy = Measured("the proxy port", port, ours.nodes[0].pid)
        setups = [(theirs, Client(theirs.nodes[0])), (ours, Client(ours.nodes[0])), (ours, Client(proxy))]
        print(f"| µs of CPU on six nodes | {peer_version()} | ordinary port | ratio | proxy port | ratio |")
        print("|---|---|---|---|---|---|")
        for name, load in LOADS.items():
            rounds = [[each.cost_us(client, *load) for each, client in setups] for _ in range(args.rounds)]
            cells = [f"{statistics.median(costs):.1f}" for costs in zip(*rounds, strict=True)]
            for at in (1, 2):
                cells[at] += f" | {statistics.median(costs[at] / costs[0] for costs in rounds):.2f}"
            print(f"| {name} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
