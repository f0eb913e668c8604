"""Random commands through a proxy port have the replies of the node that owns their keys, and end no node."""

import re
from collections.abc import Callable
from contextlib import closing
from itertools import chain, islice

import pytest

from random_commands import Generator, duel, surviving
from random_commands.nodes import Servers
from random_commands.scripts import unwrapped
from random_commands.seeds import seeds
from seeded import slow_after
from shoal import testing
from waiting import wait_until
from wire import Wire

STEPS_PER_SEED = 1500
COMMANDS_PER_SEED = 1800
IN_CLUSTER = {"cluster-databases": 2, "cluster-unsharded-databases": "yes", "cluster-node-timeout": 15_000}
# What leaves the database, or has another error on a proxy port
DIFFERENT = {b"SELECT", b"SWAPDB", b"MOVE", b"COPY", b"FLUSHALL", b"CONFIG", b"RESTORE-ASKING"}
NOT_COMPARED = DIFFERENT | {b"EVAL", b"EVAL_RO", b"SORT", b"SORT_RO"}
OF_INDEXES = re.compile(rb"FT\.(?!SUG)")  # they exist only in database 0


def queues_fieldset(step: list[list[bytes]]) -> bool:
    """A proxy port refuses to change a fieldset in a transaction."""
    return step[0] == [b"MULTI"] and any(each[0] == b"HIMPORT" and each[1:2] != [b"SET"] for each in step)


def start(servers: Servers, proxy_port: int, workers: str) -> tuple[Wire, Wire]:
    """Connects to the proxy port and to the ordinary port of a node without slots, in a new cluster."""
    cluster = servers.cluster(IN_CLUSTER)
    node = cluster.join(
        cluster.start_node(config={"cluster-proxy-port": proxy_port, "worker-threads": workers})
    )
    proxied = wait_until(lambda: servers.wire(node, proxy_port), not_yet=ConnectionRefusedError)
    return proxied, servers.wire(node)


@pytest.mark.parametrize("workers", ["1", "3"])
@pytest.mark.quick
def test_replies_equal_those_of_the_owner(
    servers: Servers, free_port: Callable[[], int], workers: str, report_count: Callable[[int], None]
) -> None:
    """In an unsharded database, where any keys may be used together."""
    proxied, _ = start(servers, free_port(), workers)
    direct = servers.wire(servers.cluster(IN_CLUSTER).nodes[0])
    for seed in seeds(2 * COMMANDS_PER_SEED, COMMANDS_PER_SEED, share=0.02):
        steps = islice(Generator(seed, for_redis=True, with_modules=True).steps(), STEPS_PER_SEED)
        steps = [step for step in steps if not any(unwrapped(each)[0].upper() in DIFFERENT for each in step)]
        steps = [step for step in steps if not any(map(OF_INDEXES.match, chain(*step)))]
        steps = [step for step in steps if not queues_fieldset(step)]
        for wire in (proxied, direct):
            for request in ([b"HELLO", b"%d" % (2 + seed % 2)], [b"SELECT", b"1"], [b"FLUSHALL"]):
                wire.call(*request)
        difference = duel.compare(proxied, direct, steps)
        assert difference is None, f"SHOAL_SEED={seed}: {difference}"
        report_count(sum(map(len, steps)))


@pytest.mark.costly
@pytest.mark.parametrize("workers", slow_after(1, ["1", "3"]))
@pytest.mark.parametrize("prefix", [b"{tag}", b""], ids=["one slot", "many slots"])
def test_no_command_ends_a_node(
    servers: Servers,
    free_port: Callable[[], int],
    workers: str,
    prefix: bytes,
    report_count: Callable[[int], None],
) -> None:
    for seed in seeds(COMMANDS_PER_SEED, COMMANDS_PER_SEED, share=0.01):
        proxied, admin = start(servers, free_port(), workers)
        turns = surviving.turns_of(seed * 4 + len(prefix) + int(workers), STEPS_PER_SEED, prefix)
        surviving.send(proxied, turns)
        with closing((last := admin.again()).socket):
            assert not re.search(rb"internal_errors:[1-9]", last.call(b"INFO", b"stats")), admin.log_end()
        report_count(sum(len(turn.step) for turn in turns))
        servers.close()


@pytest.mark.guarantee
@pytest.mark.parametrize("workers", slow_after(1, ["1", "3"]))
def test_transactions_and_pipelines_across_shards_equal_those_of_one_server(
    workers: str, report_count: Callable[[int], None]
) -> None:
    """Their commands are those that the proxy port queues. Scripts and SORT may use undeclared keys."""
    config = {"worker-threads": workers, "cluster-node-timeout": 15_000}
    with (
        testing.Cluster(replicas=0, proxy=True, config=config) as cluster,
        testing.Node() as node,
        closing((ours := Wire(cluster.proxy_port, cluster.nodes[0].directory / "node.log")).socket),
        closing((single := Wire(node.port, node.directory / "node.log")).socket),
    ):

        def is_queued(request: list[bytes]) -> bool:
            ours.call(b"MULTI")
            reply = ours.call(*request)
            ours.call(b"DISCARD")
            return reply == b"+QUEUED\r\n"

        for seed in seeds(COMMANDS_PER_SEED, COMMANDS_PER_SEED, share=0.01):
            steps = islice(Generator(seed, for_redis=True, with_modules=True).steps(), STEPS_PER_SEED)
            requests = [
                step[0] for step in steps if len(step) == 1 and step[0][0].upper() not in NOT_COMPARED
            ]
            requests = list(filter(is_queued, requests))
            assert len(requests) > STEPS_PER_SEED // 3
            steps = [[[b"MULTI"], *requests[at : at + 8], [b"EXEC"]] for at in range(0, len(requests), 8)]
            steps[1::2] = [step[1:-1] for step in steps[1::2]]
            difference = duel.compare(ours, single, [[[b"FLUSHALL"]], *steps])
            assert difference is None, f"SHOAL_SEED={seed}: {difference}"
            report_count(len(requests))
