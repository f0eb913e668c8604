"""Reads and writes nodes.conf and the lines of CLUSTER NODES.

One line describes one node, as the node that wrote it sees it:

    id ip:port@bus_port[,hostname[,aux=value…]] flags primary ping pong epoch link slot… [slot->-id]

and one line of the file holds the writer's epochs: `vars currentEpoch 7 lastVoteEpoch 6`. Redis 7.0 writes no
aux fields. Redis 7.2 writes `tls-port`, `nodename` and `shard-id`, and Valkey adds what nodes announce to
clients and their availability zones. We skip unknown fields, but Redis 8 and Valkey refuse to start on a file
that has one. So we write the fields of Redis 7.2, and put everything else in variables of our own, which
Redis and Valkey skip: one line per node for what it announces, and the slots that have moved or are moving
(`gossip.state` explains these):

    vars shoal-announced <id>,client-ipv4=203.0.113.5,client-tcp-port=7001
    vars currentEpoch 7 shoal-given 0-99,200 shoal-taken <id>:0-99,200/<id>:7 lastVoteEpoch 6

The time of the last backup is there too, if one was reported: `shoal-backup 1782874800:93600`. So is
the time that an archive of changes reaches, in milliseconds: `shoal-archived 1782874800000`.
`shoal-unsharded yes` says that the node's data was written with `cluster-unsharded-databases`.
`shoal-durable yes` records that the node is no cache.

A cluster that has ever named voters has one more line, with the set (`gossip.voters`) and, if there are any,
the promise and the proposal of `gossip.voting.voter_change`:

    vars shoal-voters <set> shoal-promised <ballot> shoal-accepted <ballot>:<set>

The records of durable shards (`gossip.records`) follow it: the node's own, and those it keeps as a voter.

    vars shoal-record <record>
    vars shoal-register <shard>/<promised ballot>/<accepted record>

CLUSTER NODES shows the same node lines without aux fields.

Lines appended since the file was written may follow, each with the new state of one slot:

    vars shoal-slot <slot>:<owner>:<node that it migrates to>:<node that it is imported from>

If the slot belongs to the writer's shard, the last field is its source, as in `shoal-taken`.
Redis skips these lines too, so the file should be rewritten soon. They go into preallocated space, whose
unused part is empty lines.

Redis starts on a truncated file, with epochs of zero, and may then vote twice in one epoch. Here a file that
its writer cannot have left behind is a NodesConfError: the `vars` line with the epochs, which is written
last, must be there, and no slot, node or name may contradict another. The final line break may be missing,
since scripts and editors drop it. Digits of the last vote's epoch may then be missing too, so we assume that
we voted in the current epoch. An appended line may be incomplete, and reading stops there: a process killed
while writing it has promised nothing yet, and data lost in a power failure was never synced.

Source: the CLUSTER NODES page; files of Redis 7.0.15 in tests/fixtures/nodes_conf.
"""

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from functools import lru_cache
from ipaddress import ip_address
from typing import NamedTuple
from urllib.parse import quote, unquote

from gossip.errors import NodesConfError
from gossip.messages import NodeFlag, NodeId
from gossip.node_lines import parse_slots, split_line
from gossip.records import Register, ShardRecord
from gossip.slots import SLOT_COUNT, SlotSet
from gossip.state import Backup, is_node_id
from gossip.voters import NEVER_NAMED, Proposal, VoterSet

FLAG_NAMES = {
    NodeFlag.MYSELF: "myself",
    NodeFlag.PRIMARY: "master",
    NodeFlag.REPLICA: "slave",
    NodeFlag.PFAIL: "fail?",
    NodeFlag.FAIL: "fail",
    NodeFlag.HANDSHAKE: "handshake",
    NodeFlag.NOADDR: "noaddr",
    NodeFlag.NOFAILOVER: "nofailover",
}
_FLAGS_BY_NAME = {
    **{name: flag for flag, name in FLAG_NAMES.items()},
    "primary": NodeFlag.PRIMARY,
    "replica": NodeFlag.REPLICA,
    "noflags": 0,
}
_BUS_PORT_OFFSET = 10000
_EPOCH_MAX = 2**64 - 1
_GIVEN = "shoal-given"
_WHOLE = "shoal-whole"
_LEAVING = "shoal-leaving"
_TAKEN = "shoal-taken"
_BACKUP = "shoal-backup"
_ARCHIVED = "shoal-archived"
_UNSHARDED = "shoal-unsharded"
DURABLE_MARK = " shoal-durable yes"
SYNCED_MARK = f" {_WHOLE} always"
_VOTERS = "shoal-voters"
_PROMISED = "shoal-promised"
_ACCEPTED = "shoal-accepted"
_ANNOUNCED = "vars shoal-announced "
_RECORD = "vars shoal-record "
_REGISTER = "vars shoal-register "
_SLOT = "shoal-slot"
SLOT_LINE = f"vars {_SLOT} "
_OWN_VARS = (_GIVEN, _LEAVING, _TAKEN, _WHOLE, _BACKUP, _ARCHIVED, _UNSHARDED)
_EPOCHS = {"currentepoch": "currentEpoch", "lastvoteepoch": "lastVoteEpoch"}


_slot_change = re.compile(r"([0-9]{1,5}):([^:]*):([^:]*):([^:]*)").fullmatch


@dataclass(slots=True)  # frozen instances take three times as long to create, and we need one per member
class NodeRecord:
    """One node, as its line describes it.

    `ping_sent_ms` is 0 when no ping is pending, and `pong_received_ms` is 0 before the first pong.
    `replica_of` is "" for a primary. A replica's `config_epoch` is its primary's. `migrating` and `importing`
    map slots to the other node, and appear only in the writer's own line. `plain_port` is the second port
    (0: none), and `tls_first` says whether that is the non-TLS port.
    """

    node: NodeId
    flags: int
    ip: str = ""
    port: int = 0
    bus_port: int = 0
    replica_of: NodeId = ""
    ping_sent_ms: int = 0
    pong_received_ms: int = 0
    config_epoch: int = 0
    connected: bool = False
    slots: SlotSet = field(default_factory=SlotSet)
    migrating: dict[int, NodeId] = field(default_factory=dict)
    importing: dict[int, NodeId] = field(default_factory=dict)
    hostname: str = ""
    shard_id: str = ""
    human_nodename: str = ""
    plain_port: int = 0
    tls_first: bool = False
    availability_zone: str = ""
    client_ipv4: str = ""
    client_ipv6: str = ""
    client_port: int = 0
    client_tls_port: int = 0


class SlotChange(NamedTuple):
    """A slot's new state, which overrides the earlier lines; "" stands for no node."""

    slot: int
    owner: NodeId
    migrating: NodeId
    importing: NodeId


@dataclass(frozen=True, slots=True)
class NodesConf:
    """What a nodes.conf holds; exactly one record has the MYSELF flag. `gossip.state` says what `given`,
    `leaving`, `taken` and `whole` mean.

    `changes` were appended after the records, in this order.
    """

    records: tuple[NodeRecord, ...]
    current_epoch: int
    last_vote_epoch: int
    given: SlotSet = field(default_factory=SlotSet)
    leaving: dict[NodeId, SlotSet] = field(default_factory=dict)
    taken: dict[NodeId, SlotSet] = field(default_factory=dict)
    whole: str = ""
    last_backup: Backup | None = None
    changes: tuple[SlotChange, ...] = ()
    has_unsharded: bool = False
    voter_set: VoterSet = NEVER_NAMED
    promised: int = 0
    accepted: Proposal | None = None
    archived_until_ms: int = 0
    shard_records: tuple[ShardRecord, ...] = ()
    registers: tuple[Register, ...] = ()
    is_durable: bool = False

    @property
    def myself(self) -> NodeRecord:
        return next(record for record in self.records if record.flags & NodeFlag.MYSELF)


# --- writing -----------------------------------------------------------------------------------------------


def render(conf: NodesConf) -> bytes:
    """The file's contents. Records in HANDSHAKE are left out, as their ids are only placeholders."""
    lines = [lines_of(record) for record in conf.records if not record.flags & NodeFlag.HANDSHAKE]
    return file_of([line for line, _ in lines] + [line for _, line in lines], conf)


def lines_of(record: NodeRecord) -> tuple[str, str]:
    """The node's line, and the line with what it announces ("" if nothing), with their line breaks."""
    said = _announced_fields(record)
    return f"{node_line(record, aux=True)}\n", said and f"{_ANNOUNCED}{record.node}{said}\n"


def file_of(lines: list[str], conf: NodesConf) -> bytes:
    """The lines, followed by the variables of `conf`."""
    if conf.voter_set != NEVER_NAMED or conf.promised:
        lines.append(_voters_line(conf))
    lines += [f"{_RECORD}{each}\n" for each in conf.shard_records]
    lines += [f"{_REGISTER}{each}\n" for each in conf.registers]
    variables = f"vars currentEpoch {conf.current_epoch}"
    if conf.given:
        variables += f" {_GIVEN} {_with_commas(conf.given)}"
    for name, by_node in ((_LEAVING, conf.leaving), (_TAKEN, conf.taken)):
        if by_node:
            parts = [f"{node}:{_with_commas(slots)}" for node, slots in by_node.items()]
            variables += f" {name} {'/'.join(parts)}"
    if conf.whole:
        variables += f" {_WHOLE} {conf.whole}"
    if conf.last_backup:
        variables += f" {_BACKUP} {conf.last_backup.at_s}:{conf.last_backup.max_age_s}"
    if conf.archived_until_ms:
        variables += f" {_ARCHIVED} {conf.archived_until_ms}"
    if conf.has_unsharded:
        variables += f" {_UNSHARDED} yes"
    if conf.is_durable:
        variables += DURABLE_MARK
    lines.append(f"{variables} lastVoteEpoch {conf.last_vote_epoch}\n")
    return "".join(lines).encode("utf-8", "replace")


def _voters_line(conf: NodesConf) -> str:
    line = f"vars {_VOTERS} {conf.voter_set}"
    if conf.promised:
        line += f" {_PROMISED} {conf.promised}"
    if conf.accepted:
        line += f" {_ACCEPTED} {conf.accepted.ballot}:{conf.accepted.joint}"
    return f"{line}\n"


def _with_commas(slots: SlotSet) -> str:
    return str(slots).replace(" ", ",")


def node_line(record: NodeRecord, *, aux: bool = False) -> str:
    """Format a line of CLUSTER NODES, or with `aux` of nodes.conf, without its line break."""
    address = f"{record.ip}:{record.port}@{record.bus_port}"
    if record.hostname or aux:
        address += f",{record.hostname}"
    if aux:
        address += _aux_fields(record)
    fields = [
        record.node,
        address,
        flag_names(record.flags),
        record.replica_of or "-",
        str(record.ping_sent_ms),
        str(record.pong_received_ms),
        str(record.config_epoch),
        "connected" if record.connected else "disconnected",
    ]
    if record.slots:
        fields.append(str(record.slots))
    if record.migrating or record.importing:
        fields += _open_slot_fields(record)
    return " ".join(fields)


@lru_cache(maxsize=4096)
def flag_names(flags: int) -> str:
    """Flags as CLUSTER NODES shows them: `myself,master`, or `noflags`."""
    return ",".join(name for flag, name in FLAG_NAMES.items() if flags & flag) or "noflags"


def _aux_fields(record: NodeRecord) -> str:
    """The aux fields in Redis's order. Like Redis, omits empty strings but not a port of 0."""
    text = f",{'tcp-port' if record.tls_first else 'tls-port'}={record.plain_port}"
    if record.human_nodename:
        text += f",nodename={record.human_nodename}"
    if record.shard_id:
        text += f",shard-id={record.shard_id}"
    return text


def _announced_fields(record: NodeRecord) -> str:
    """What the node announces to clients, in the form of Valkey's aux fields."""
    text = f",availability-zone={quote(record.availability_zone)}" if record.availability_zone else ""
    if record.client_tls_port:
        text += f",client-tls-port={record.client_tls_port}"
    if record.client_port:
        text += f",client-tcp-port={record.client_port}"
    if record.client_ipv6:
        text += f",client-ipv6={record.client_ipv6}"
    if record.client_ipv4:
        text += f",client-ipv4={record.client_ipv4}"
    return text


def _open_slot_fields(record: NodeRecord) -> list[str]:
    opened = [(slot, ">", node) for slot, node in record.migrating.items()]
    opened += [(slot, "<", node) for slot, node in record.importing.items()]
    return [f"[{slot}-{direction}-{node}]" for slot, direction, node in sorted(opened)]


# --- reading -----------------------------------------------------------------------------------------------


def parse(data: bytes) -> NodesConf:
    """Parse the contents of a nodes.conf file, which must not be empty.

    Raises NodesConfError with the line and what is wrong there.
    """
    text = data.decode("utf-8", "backslashreplace")  # only names may contain non-ASCII bytes
    lines = text.split("\n")
    last = len(lines) if lines[-1] else 0  # the number of the last line, if it has no line break
    has_padding = text.endswith("\n\n")
    epochs: dict[str, int] = {}
    given = SlotSet()
    leaving: dict[NodeId, SlotSet] = {}
    taken: dict[NodeId, SlotSet] = {}
    whole = ""
    last_backup: Backup | None = None
    archived_until_ms = 0
    has_unsharded = False
    records: dict[int, NodeRecord] = {}
    announced: dict[int, str] = {}
    changes: list[SlotChange] = []
    voters_line = 0
    for number, line in enumerate(lines, 1):
        if epochs and (has_padding or number == last) and _is_piece(line):
            break
        if line.startswith(SLOT_LINE):
            changes.append(_parse_change(number, line.removeprefix(SLOT_LINE)))
        elif line.startswith(_ANNOUNCED):
            announced[number] = line.removeprefix(_ANNOUNCED)
        elif line.startswith(f"vars {_VOTERS} "):
            voters_line = number
        elif line.startswith((_RECORD, _REGISTER)):
            continue
        elif line.lower().startswith("vars "):
            variables = _parse_vars(number, line, (*_EPOCHS, *_OWN_VARS))
            given |= _parse_commas(number, variables.pop(_GIVEN, ""))
            leaving |= _parse_by_node(number, variables.pop(_LEAVING, ""))
            taken |= _parse_by_node(number, variables.pop(_TAKEN, ""))
            whole = variables.pop(_WHOLE, "")
            last_backup = _parse_backup(number, variables.pop(_BACKUP, ""))
            archived_until_ms = _parse_number(number, "archive time", variables.pop(_ARCHIVED, "0"))
            has_unsharded = variables.pop(_UNSHARDED, "") == "yes"
            epochs |= {name: _parse_number(number, _EPOCHS[name], text) for name, text in variables.items()}
            if number == last and "currentepoch" in epochs and "lastvoteepoch" in variables:
                epochs["lastvoteepoch"] = epochs["currentepoch"]
        elif line:
            record = _parse_shared(line, number)
            if not record.flags & NodeFlag.HANDSHAKE:
                records[number] = record
    for name in ("currentepoch", "lastvoteepoch"):
        if name not in epochs:
            raise NodesConfError(0, f"no vars line with {name}: the file is truncated")
    _check_agreement(records, [*leaving, *taken])
    _take_announced(records, announced)
    conf = NodesConf(
        records=tuple(records.values()),
        current_epoch=epochs["currentepoch"],
        last_vote_epoch=epochs["lastvoteepoch"],
        given=given,
        leaving=leaving,
        taken=taken,
        whole=whole,
        last_backup=last_backup,
        archived_until_ms=archived_until_ms,
        changes=tuple(changes),
        has_unsharded=has_unsharded,
        is_durable=any(DURABLE_MARK in line for line in lines),
        shard_records=_parse_lines(lines, _RECORD, ShardRecord.parse),
        registers=_parse_lines(lines, _REGISTER, Register.parse),
    )
    return _with_voters(conf, voters_line, lines[voters_line - 1]) if voters_line else conf


def _parse_lines[T](lines: list[str], prefix: str, parse_value: Callable[[str], T]) -> tuple[T, ...]:
    values = []
    for number, line in enumerate(lines, 1):
        if line.startswith(prefix):
            try:
                values.append(parse_value(line.removeprefix(prefix).strip()))
            except ValueError as error:
                raise NodesConfError(number, str(error)) from None
    return tuple(values)


def _with_voters(conf: NodesConf, number: int, line: str) -> NodesConf:
    variables = _parse_vars(number, line, (_VOTERS, _PROMISED, _ACCEPTED))
    ballot, _, joint = variables.get(_ACCEPTED, "0").partition(":")
    accepted_in = _parse_number(number, "ballot", ballot)
    try:
        voter_set = VoterSet.parse(variables[_VOTERS])
        accepted = Proposal(accepted_in, VoterSet.parse(joint)) if _ACCEPTED in variables else None
    except ValueError as error:
        raise NodesConfError(number, str(error)) from None
    if accepted and not accepted.joint.follows(voter_set):
        raise NodesConfError(number, "the accepted proposal is not the next stage of the voters")
    promised = _parse_number(number, "ballot", variables.get(_PROMISED, "0"))
    return replace(conf, voter_set=voter_set, promised=promised, accepted=accepted)


def _take_announced(records: dict[int, NodeRecord], announced: dict[int, str]) -> None:
    lines_by_node = {record.node: line for line, record in records.items()}
    for number, text in announced.items():
        node, *fields = text.split(",")
        if line := lines_by_node.get(node):
            records[line] = replace(records[line])
            _announce(records[line], number, _parse_aux(number, map(unquote, fields)))


def _is_piece(line: str) -> bool:
    """Whether the line is a fragment of an appended line."""
    if not line or len(line.split()) > len(SLOT_LINE.split()) + 1:
        return False
    change = _slot_change(line.removeprefix(SLOT_LINE)) if line.startswith(SLOT_LINE) else None
    return change is None or not all(node == "" or is_node_id(node) for node in change.groups()[1:])


def parse_node_line(line: str, number: int = 0) -> NodeRecord:
    """Parse a line of nodes.conf or CLUSTER NODES; `number` is for the error.

    Raises NodesConfError.
    """
    try:
        node, address, flags, replica_of, ping_sent, pong_received, epoch, link, rest = split_line(line)
    except ValueError as error:
        raise NodesConfError(number, str(error)) from None
    if link not in ("connected", "disconnected"):
        raise NodesConfError(number, f"link state {link!r} is neither connected nor disconnected")
    ip, port, bus_port, hostname, aux = _parse_address(number, address)
    slots, migrating, importing = _parse_slots(number, rest)
    record = NodeRecord(
        node=_parse_id(number, node),
        flags=_parse_flags(number, flags),
        ip=ip,
        port=port,
        bus_port=bus_port,
        replica_of="" if replica_of == "-" else _parse_id(number, replica_of),
        ping_sent_ms=_parse_number(number, "ping time", ping_sent),
        pong_received_ms=_parse_number(number, "pong time", pong_received),
        config_epoch=_parse_number(number, "config epoch", epoch),
        connected=link == "connected",
        slots=slots,
        migrating=migrating,
        importing=importing,
        hostname=hostname,
        shard_id=_parse_id(number, aux["shard-id"]) if "shard-id" in aux else "",
        human_nodename=aux.get("nodename", ""),
        plain_port=_parse_number(number, "port", aux.get("tls-port", aux.get("tcp-port", "0")), 65535),
        tls_first="tcp-port" in aux,
    )
    _announce(record, number, aux)
    return record


_parse_shared = lru_cache(maxsize=2048)(parse_node_line)
"""The nodes of a simulated cluster load the same lines, and so share their ids, addresses and slots."""


def _announce(record: NodeRecord, number: int, said: dict[str, str]) -> None:
    """Copies what the node announces to clients into its record.

    A Valkey node mistakes a Redis 8 node's secret for its address, and writes that here (`gossip.wire`).
    """
    record.availability_zone = said.get("availability-zone", "")
    record.client_ipv4 = _address(said.get("client-ipv4", ""))
    record.client_ipv6 = _address(said.get("client-ipv6", ""))
    record.client_port = _parse_number(number, "client port", said.get("client-tcp-port", "0"), 65535)
    record.client_tls_port = _parse_number(number, "client port", said.get("client-tls-port", "0"), 65535)


def _address(text: str) -> str:
    """The normalised IP address, or "" if the text is not one."""
    try:
        return text and str(ip_address(text))
    except ValueError:
        return ""


def _parse_vars(number: int, line: str, known: tuple[str, ...]) -> dict[str, str]:
    """The known variables of a `vars` line, by lower-case name."""
    names_and_values = line.split()[1:]
    if len(names_and_values) % 2:
        raise NodesConfError(number, f"variable {names_and_values[-1]!r} has no value")
    pairs = zip(names_and_values[::2], names_and_values[1::2], strict=True)
    return {name.lower(): value for name, value in pairs if name.lower() in known}


def _parse_backup(number: int, text: str) -> Backup | None:
    at_s, _, max_age_s = text.partition(":")
    if not text:
        return None
    return Backup(*(_parse_number(number, "backup time", each) for each in (at_s, max_age_s)))


def _parse_commas(number: int, text: str) -> SlotSet:
    return _parse_slots(number, text.replace(",", " "))[0]


def _parse_by_node(number: int, text: str) -> dict[NodeId, SlotSet]:
    by_node = {}
    for part in filter(None, text.split("/")):
        node, colon, slots = part.partition(":")
        if not (colon and slots):
            raise NodesConfError(number, f"{part!r} is not of the form node:slots")
        by_node[_parse_id(number, node)] = _parse_commas(number, slots)
    return by_node


def _parse_change(number: int, text: str) -> SlotChange:
    change = _slot_change(text)
    if not change or int(change[1]) >= SLOT_COUNT:
        raise NodesConfError(number, f"{text!r} is not a valid slot change")
    owner, migrating, importing = (node and _parse_id(number, node) for node in change.groups()[1:])
    return SlotChange(int(change[1]), owner, migrating, importing)


def _parse_id(number: int, text: str) -> NodeId:
    if not is_node_id(text):
        raise NodesConfError(number, f"{text!r} is not a node id")
    return text


def _parse_number(number: int, what: str, text: str, largest: int = _EPOCH_MAX) -> int:
    if not (text.isascii() and text.isdigit()) or len(text) > 20 or int(text) > largest:
        raise NodesConfError(number, f"{what} {text!r} is not a number from 0 to {largest}")
    return int(text)


def _parse_address(number: int, text: str) -> tuple[str, int, int, str, dict[str, str]]:
    """ip, port, bus port, hostname and aux fields."""
    address, *names = text.split(",")
    hostname = names[0] if names else ""
    aux = _parse_aux(number, names[1:])
    ip, colon, ports = address.rpartition(":")
    if not colon:
        raise NodesConfError(number, f"address {address!r} has no port")
    port_text, at, bus_port_text = ports.partition("@")
    port = _parse_number(number, "port", port_text, 65535)
    # Files from before Redis 4.0 have no bus port.
    bus_port = _parse_number(number, "bus port", bus_port_text, 65535) if at else port + _BUS_PORT_OFFSET
    return ip, port, bus_port, hostname, aux


def _parse_aux(number: int, pairs: Iterable[str]) -> dict[str, str]:
    aux: dict[str, str] = {}
    for pair in pairs:
        name, equals, value = pair.partition("=")
        if not equals or not name:
            raise NodesConfError(number, f"aux field {pair!r} is not of the form name=value")
        aux[name] = value
    return aux


def _parse_flags(number: int, text: str) -> int:
    flags = 0
    for name in text.split(","):
        flag = _FLAGS_BY_NAME.get(name.lower())
        if flag is None:
            raise NodesConfError(number, f"unknown flag {name!r}")
        flags |= flag
    return flags


def _check_role(number: int, record: NodeRecord) -> None:
    if record.flags & NodeFlag.REPLICA:
        if record.flags & NodeFlag.PRIMARY:
            raise NodesConfError(number, "the node is flagged both master and slave")
        if record.slots:
            raise NodesConfError(number, f"a replica cannot own slots {record.slots}")
        if record.replica_of == record.node:
            raise NodesConfError(number, "the node is its own replica")
    elif record.replica_of:
        raise NodesConfError(number, "the node replicates another but is not flagged slave")


def _parse_slots(number: int, text: str) -> tuple[SlotSet, dict[int, NodeId], dict[int, NodeId]]:
    """Parses the owned, migrating and importing slots, and checks their node ids."""
    try:
        slots, migrating, importing = parse_slots(text, allow_repeats=False)
    except ValueError as error:
        raise NodesConfError(number, str(error)) from None
    for node in (*migrating.values(), *importing.values()):
        _parse_id(number, node)
    return slots, migrating, importing


def _check_agreement(records: dict[int, NodeRecord], others: Iterable[NodeId]) -> None:
    """Cross-checks the lines: one myself, no duplicate node, no slot with two owners, no unknown node id.

    `others` are the ids named in the `vars` line.
    """
    lines_by_node: dict[NodeId, int] = {}
    owned = SlotSet()
    myself_line = 0
    for number, record in records.items():
        if record.node in lines_by_node:
            raise NodesConfError(number, f"node {record.node} is also on line {lines_by_node[record.node]}")
        lines_by_node[record.node] = number
        _check_role(number, record)
        if record.slots and owned & record.slots:
            raise NodesConfError(number, f"slots {owned & record.slots} are already owned on an earlier line")
        owned |= record.slots
        if record.flags & NodeFlag.MYSELF:
            if myself_line:
                raise NodesConfError(number, f"line {myself_line} is also flagged myself")
            myself_line = number
    if not myself_line:
        raise NodesConfError(0, "no line is flagged myself")
    for number, record in records.items():
        for node in (record.replica_of, *record.migrating.values(), *record.importing.values()):
            if node and node not in lines_by_node:
                raise NodesConfError(number, f"refers to unknown node {node}")
    for node in others:
        if node not in lines_by_node:
            raise NodesConfError(0, f"the vars line refers to unknown node {node}")
