"""Translates stream commands for a server no newer than Redis 7 or Valkey 9: a replica, the target of a slot
migration, or the reader of an append-only file.

Such a server refuses XADD with IDMP and would miss the entry. So it is sent only the entry, without the
producer's ID for it. An entry released with XNACK is assigned to a consumer with an empty name, so that other
consumers can claim it at once. Snapshots for such a server and RESTORE payloads translate existing data in
the same way: see node/engine/streams/saving.pyx.

All replicas of a primary get the same replication stream and pass it on, so one older replica decides for
all.
"""

import re

from node.formats.rdb.primitives import RdbDialect
from node.formats.rdb.value import dump_payload, load_payload
from node.resp.encode import command
from node.resp.request import RequestParser

_NEW_TYPES = (b"\x1a", b"\x1b")  # the first byte of a stream payload in a newer format
_NEW = re.compile(rb"\n(?:(?i:xnack|xcfgset|xidmprecord|idmp)\r|[\x1a\x1b])")
_NO_OTHER = b"%d" % (2**63 - 1)  # the delivery count of an entry that must not be delivered again


def known_to_older(argv: list[bytes]) -> list[bytes] | None:
    """The command in a form that older servers know; None if nothing needs to be sent to them."""
    name = argv[0].upper()
    if name == b"XADD" and argv[2] == b"IDMP":  # as the engine propagates it, with the producer and its ID
        return [*argv[:2], *argv[5:]]
    if name == b"XNACK":
        return _claimed(argv)
    if name in (b"RESTORE", b"RESTORE-ASKING") and argv[3].startswith(_NEW_TYPES):
        return [*argv[:3], dump_payload(load_payload(argv[3]), dialect=RdbDialect.REDIS_7), *argv[4:]]
    return None if name in (b"XCFGSET", b"XIDMPRECORD") else argv


def may_be_new(data: bytes | memoryview) -> bool:
    """Whether any of these encoded commands may be unknown to older servers.

    They may be cut before an argument.
    """
    return data[:1] in _NEW_TYPES or _NEW.search(data) is not None


def encoded_for_older(data: bytes) -> bytes:
    """Like `known_to_older`, for a sequence of encoded commands."""
    if not may_be_new(data):
        return data
    known = map(known_to_older, RequestParser(len(data)).feed(data))
    return b"".join(command(argv) for argv in known if argv is not None)


def _claimed(argv: list[bytes]) -> list[bytes]:
    """Converts XNACK key group mode IDS count id … [RETRYCOUNT n] [FORCE] (in any order) to an XCLAIM."""
    ids: list[bytes] = []
    options = [b"TIME", b"0", b"JUSTID"]
    if argv[3].upper() == b"FATAL":
        options += [b"RETRYCOUNT", _NO_OTHER]
    at = 4
    while at < len(argv):
        arg = argv[at].upper()
        if arg == b"IDS":
            count = int(argv[at + 1])
            ids = argv[at + 2 : at + 2 + count]
            at += 1 + count
        elif arg == b"RETRYCOUNT":
            options += [arg, argv[at + 1]]
            at += 1
        else:
            options.append(arg)
        at += 1
    return [b"XCLAIM", argv[1], argv[2], b"", b"0", *ids, *options]
