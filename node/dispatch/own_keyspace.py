"""Brings an INFO that was gathered before a transaction or a script up to date with its writes."""

from __future__ import annotations

import re

from node.client.client import Client
from node.dispatch.checks import SlotMark
from node.observe.info import Info


def with_current_keys(info: Info, client: Client, report: bytes) -> bytes:
    """Updates the line of the client's database if that is all here."""
    if client.db.only_slot < 0 or client.served[client.db.only_slot] != SlotMark.SERVED:
        return report
    name = f"db{client.db.index}"
    own = [f"{name}:{value}\r\n".encode() for each, value in info.fields("keyspace") if each == name]

    def updated(section: re.Match[bytes]) -> bytes:
        others = [line for line in section[0].splitlines(True) if not line.startswith(f"{name}:".encode())]
        lines = sorted(others + own, key=lambda line: (line.index(b":"), line))
        return b"".join(lines)

    return re.sub(rb"(?<=# Keyspace\r\n)(db\d+:\S*\r\n)*", updated, report, count=1)
