"""Ordinary requests and transactions on the proxy port of a cache.

It holds no reply for a disk or a replica, and reads several shards in one phase. The tests are imported, and
run here a second time, on a cluster of their own.
"""

# ruff: noqa: F401

import pytest

from .test_order import (
    test_each_request_of_a_batch_gets_its_own_reply,
    test_no_job_is_seen_before_its_payload,
)
from .test_requests import (
    test_a_blocked_client_delays_no_other,
    test_a_client_that_knows_no_cluster_reaches_every_key,
    test_a_transaction_runs_at_its_slot,
    test_commands_on_many_keys_are_split,
    test_replies_come_in_the_order_of_the_requests,
    test_the_keyspace_is_gathered,
)
from .test_server_state import test_a_request_counts_once
from .test_transactions import (
    test_a_refusal_by_one_owner_runs_nothing,
    test_no_client_sees_half,
    test_the_replies_are_those_of_one_server,
    test_watch_covers_every_shard,
)

pytestmark = pytest.mark.cache_mode
