"""A voter answers only once nodes.conf is synced, so no restart lets it contradict itself.

The test plays the candidate on the bus. The voter's disk takes the first answer, and fails at the second.
"""

import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from typing import BinaryIO

import pytest

from gossip import wire
from gossip.messages import (
    AuthAck,
    AuthRequest,
    Header,
    Message,
    MessageFlag,
    NodeFlag,
    RecordMessage,
    RecordStep,
)
from gossip.records import ShardRecord
from gossip.slots import SlotSet
from gossip.voters import VoterSet
from preloaded import preloaded
from waiting import TIMEOUT_S

VOTER, PRIMARY, CANDIDATE, SHARD = (letter * 40 for letter in "abcd")
VOTERS = VoterSet("e" * 40, 1, frozenset((VOTER, PRIMARY, CANDIDATE)))
HEADER = Header(CANDIDATE, NodeFlag.REPLICA, 1, 1, 0, SlotSet(), PRIMARY, run=1, voters_tag=VOTERS.tag)
SAVED, UNSAVED = 7, 8  # epochs or ballots

FAILING_SYNCS = r"""
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int fsync(int fd) {
    char text[4096] = "";
    if (pread(fd, text, sizeof text - 1, 0) > 0 && strstr(text, getenv("UNSYNCABLE"))) return errno = EIO, -1;
    return 0;
}

int fdatasync(int fd) { return fsync(fd); }
"""
"""A sync fails if its file contains $UNSYNCABLE."""


def vote(epoch: int) -> Message:
    return AuthRequest(HEADER._replace(current_epoch=epoch, message_flags=MessageFlag.FORCE_ACK))


def promise(ballot: int) -> Message:
    return RecordMessage(HEADER, RecordStep.PREPARE, SHARD, number=ballot)


def acceptance(ballot: int) -> Message:
    record = ShardRecord(SHARD, ballot, 2, CANDIDATE, history=1, minimum=1, copies=((CANDIDATE, 1),))
    return RecordMessage(HEADER, RecordStep.ACCEPT, SHARD, number=ballot, record=record)


def nodes_conf(primary_port: int, candidate_port: int) -> str:
    return (
        f"{VOTER} :0@0 myself,master - 0 0 0 connected\n"
        f"{PRIMARY} 127.0.0.1:1@{primary_port},,shard-id={SHARD} master - 0 0 1 connected 0-16383\n"
        f"{CANDIDATE} 127.0.0.1:2@{candidate_port},,shard-id={SHARD} slave {PRIMARY} 0 0 1 connected\n"
        f"vars shoal-voters {VOTERS}\n"
        "vars currentEpoch 1 shoal-durable yes lastVoteEpoch 0\n"
    )


def is_granted(link: BinaryIO, request: Message) -> bool:
    """False if the link ends without an answer."""
    link.write(wire.encode(request))
    link.flush()
    with suppress(ConnectionResetError):
        while start := link.read(8):
            message = wire.decode(start + link.read(int.from_bytes(start[4:]) - 8))
            if isinstance(message, AuthAck | RecordMessage):
                return isinstance(message, AuthAck) or message.agrees
    return False


@pytest.fixture(scope="module")
def library(tmp_path_factory: pytest.TempPathFactory) -> str:
    return preloaded(FAILING_SYNCS, tmp_path_factory.mktemp("library"))


@pytest.fixture
def listeners() -> Iterator[list[socket.socket]]:
    """The bus ports of the primary, which stays silent, and of the candidate."""
    with ExitStack() as stack:
        yield [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(2)]


@pytest.mark.parametrize(
    ("ask_for", "text"),
    [
        pytest.param(vote, f"lastVoteEpoch {UNSAVED}", id="vote"),
        pytest.param(promise, f"{SHARD}/{UNSAVED}/", id="promise"),
        pytest.param(acceptance, f"{SHARD}:{UNSAVED}:", id="acceptance"),
    ],
)
def test_a_voter_gives_no_answer_that_it_cannot_sync(
    command_starter, library, listeners, tmp_path, monkeypatch, ask_for: Callable[[int], Message], text: str
):
    file = tmp_path / "nodes.conf"
    file.write_text(nodes_conf(*(each.getsockname()[1] for each in listeners)))
    monkeypatch.setenv("LD_PRELOAD", library)
    monkeypatch.setenv("UNSYNCABLE", text)
    voter = command_starter.start_ready(
        "--cluster-enabled", "yes", "--cluster-config-file", str(file), "--cluster-node-timeout", "600000"
    )
    listeners[1].settimeout(TIMEOUT_S)
    with listeners[1].accept()[0] as connection, connection.makefile("rwb") as link:
        connection.settimeout(TIMEOUT_S)
        assert is_granted(link, ask_for(SAVED))
        assert not is_granted(link, ask_for(UNSAVED))
    assert voter.exit_status() == 1
    assert "cannot persist its cluster state" in voter.logged()
