"""Brings an INFO that was gathered before a transaction or a script up to date with its writes."""

import re

from node.client.client import Client
from node.dispatch.checks import SlotMark
from node.observe.info import Info


def has_whole_database(client: Client) -> bool:
    """Whether this node serves all of the client's database as if it were one slot."""
    db = client.db
    return (db.is_unsharded or db.policy.is_one_shard) and (
        client.served[max(db.only_slot, 0)] == SlotMark.SERVED
    )


def with_current_keys(info: Info, client: Client, report: bytes) -> bytes:
    """Updates the line of the client's database if that is all here."""
    if not has_whole_database(client):
        return report
    name = f"db{client.db.index}"
    own = [f"{name}:{value}\r\n".encode() for each, value in info.fields("keyspace") if each == name]

    def updated(section: re.Match[bytes]) -> bytes:
        others = [line for line in section[0].splitlines(True) if not line.startswith(f"{name}:".encode())]
        lines = sorted(others + own, key=lambda line: (line.index(b":"), line))
        return b"".join(lines)

    return re.sub(rb"(?<=# Keyspace\r\n)(db\d+:\S*\r\n)*", updated, report, count=1)
