"""Every command of the table, from clients that do not wait for replies. The node only has to live."""

import random
import socket
from contextlib import ExitStack, suppress
from itertools import groupby, islice
from typing import NamedTuple

from random_commands.generator import Generator, Step
from random_commands.settings import compression, defragmentation, directives
from wire import Wire, packed

_CLIENTS = 3
_STEPS_PER_ROUND = 60
_SHARE_OF_SERVER_COMMANDS = 0.3


class Turn(NamedTuple):
    """The clients of a round connect together, send their steps, and leave."""

    round: int
    client: int
    step: Step


def turns_of(seed: int, count: int, prefix: bytes) -> list[Turn]:
    """The seed's directives, then `count` steps on data with other commands between them; for a new node."""
    rng = random.Random(f"clients {seed}")
    generator = Generator(seed, prefix=prefix, deterministic=False)
    turns = [Turn(0, 0, [[b"CONFIG", b"SET", name, value]]) for name, value in directives(seed)]
    turns.append(Turn(0, 0, [defragmentation(seed), compression(seed)]))
    for number, step in enumerate(islice(generator.steps(), count)):
        round = number // _STEPS_PER_ROUND
        turns.append(Turn(round, rng.randrange(_CLIENTS), step))
        if rng.random() < _SHARE_OF_SERVER_COMMANDS:
            request = generator.server_request(first_client_id=1 + round * _CLIENTS)
            turns.append(Turn(round, rng.randrange(_CLIENTS), [request]))
    return turns


def send(node: Wire, turns: list[Turn]) -> None:
    """Returns when the node has closed every connection of the turns."""
    for _, of_round in groupby(turns, lambda turn: turn.round):
        with ExitStack() as stack:
            clients = [stack.enter_context(node.again().socket) for _ in range(_CLIENTS)]
            for turn in of_round:
                with suppress(ConnectionError):  # after QUIT or CLIENT KILL
                    clients[turn.client].sendall(packed(turn.step))
            _leave(clients)


def _leave(clients: list[socket.socket]) -> None:
    """All stop sending before any is waited for, because one that debugs a script holds up the others."""
    for client in clients:
        with suppress(OSError):  # not connected any more
            client.shutdown(socket.SHUT_WR)
    for client in clients:
        with suppress(ConnectionError):
            while client.recv(1 << 17):
                pass
