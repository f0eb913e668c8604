"""What clients do. Each workload knows which replies one server could have given it."""

from whole_cluster.workloads.bank import Bank, SpreadBank
from whole_cluster.workloads.cache import Cache
from whole_cluster.workloads.careless import HangUp, LateReader, Visitor
from whole_cluster.workloads.keys import Keys, Scanner, Waiter
from whole_cluster.workloads.messages import Channel, KeyEvents, ShardChannel
from whole_cluster.workloads.queue import Queue
from whole_cluster.workloads.registers import Registers
from whole_cluster.workloads.search import Search
from whole_cluster.workloads.table import Mirror, Tenant

WORKLOADS = {
    "bank": Bank,
    "cache": Cache,
    "channel": Channel,
    "hang-up": HangUp,
    "key-events": KeyEvents,
    "keys": Keys,
    "late-reader": LateReader,
    "mirror": Mirror,
    "queue": Queue,
    "registers": Registers,
    "scanner": Scanner,
    "search": Search,
    "shard-channel": ShardChannel,
    "spread-bank": SpreadBank,
    "tenant": Tenant,
    "visitor": Visitor,
    "waiter": Waiter,
}
