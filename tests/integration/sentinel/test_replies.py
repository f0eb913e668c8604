"""What a sentinel answers, beside redis-server 7.0 in sentinel mode. Both watch one primary, and each other.

Ids, ages and ports of the two differ; `_alike` leaves them out. Where replies differ on purpose, it is said.
"""

import re
from typing import Any

import pytest

from waiting import wait_until

pytestmark = pytest.mark.costly

NAME = "mymaster"
_AGES = {
    "last-ping-sent", "last-ok-ping-reply", "last-ping-reply", "info-refresh", "role-reported-time",
    "last-hello-message", "link-pending-commands", "s-down-time", "master-link-down-time",
    "slave-repl-offset",
}  # fmt: skip
_THEIR_OWN = {"runid", "port", "name"}  # of the other sentinel


@pytest.fixture(scope="module")
def both(module_site) -> tuple[Any, Any]:
    """Ours, theirs."""
    site = module_site
    site.server("redis")
    site.server("redis")
    site.quorum = 1
    pair = site.sentinel("shoal"), site.sentinel("redis")
    site.settle()
    return pair


def _alike(reply: Any) -> Any:
    """Without what cannot be the same."""
    if isinstance(reply, list) and reply[:1] == ["name"]:
        fields = dict(zip(reply[::2], reply[1::2], strict=True))
        left_out = _AGES | (_THEIR_OWN if "sentinel" in fields["flags"] else set())
        return [(name, "" if name in left_out else value) for name, value in fields.items()]
    if isinstance(reply, list):
        return [_alike(each) for each in reply]
    if not isinstance(reply, str):
        return reply
    reply = reply.removesuffix(", with args beginning with: ")  # Redis 8 leaves that out without arguments
    return re.sub(r"[0-9a-f]{40}", "<id>", reply)


REQUESTS = """
SENTINEL MASTERS
SENTINEL MASTER mymaster
SENTINEL MASTER nobody
SENTINEL MASTER
SENTINEL REPLICAS mymaster
SENTINEL SLAVES mymaster
SENTINEL REPLICAS nobody
SENTINEL SENTINELS mymaster
SENTINEL SENTINELS nobody
SENTINEL GET-MASTER-ADDR-BY-NAME mymaster
SENTINEL get-master-addr-by-name nobody
SENTINEL CKQUORUM mymaster
SENTINEL CKQUORUM nobody
SENTINEL MYID
SENTINEL FLUSHCONFIG
SENTINEL FLUSHCONFIG x
SENTINEL PENDING-SCRIPTS
SENTINEL INFO-CACHE nobody
SENTINEL INFO-CACHE
SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 9 0 *
SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 x 0 *
SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 9 x *
SENTINEL IS-MASTER-DOWN-BY-ADDR 127.0.0.1 9 0
SENTINEL CONFIG GET *
SENTINEL CONFIG GET announce-ip
SENTINEL CONFIG GET nothing
SENTINEL CONFIG SET announce-port x
SENTINEL CONFIG SET nothing x
SENTINEL CONFIG SET resolve-hostnames maybe
SENTINEL CONFIG SET
SENTINEL CONFIG foo bar
SENTINEL CONFIG SET sentinel-user bob
SENTINEL CONFIG SET sentinel-user ""
SENTINEL CONFIG GET sentinel-*
SENTINEL DEBUG ping-period
SENTINEL DEBUG ping-period 0
SENTINEL DEBUG ping-period x
SENTINEL DEBUG nothing 3
SENTINEL DEBUG ping-period 1000 ask-period 1000
SENTINEL SET mymaster failover-timeout 60000 parallel-syncs 2
SENTINEL SET mymaster parallel-syncs 1 quorum 1
SENTINEL SET mymaster quorum 0
SENTINEL SET mymaster quorum x
SENTINEL SET mymaster down-after-milliseconds 0
SENTINEL SET mymaster down-after-milliseconds x
SENTINEL SET mymaster failover-timeout -1
SENTINEL SET mymaster parallel-syncs 0
SENTINEL SET mymaster master-reboot-down-after-period -1
SENTINEL SET mymaster master-reboot-down-after-period 10
SENTINEL SET mymaster master-reboot-down-after-period 0
SENTINEL SET mymaster notification-script /bin/true
SENTINEL SET mymaster client-reconfig-script ""
SENTINEL SET mymaster rename-command ping
SENTINEL SET mymaster nothing 1
SENTINEL SET mymaster quorum
SENTINEL SET nobody quorum 1
SENTINEL MASTER mymaster
SENTINEL MONITOR mymaster 127.0.0.1 9 1
SENTINEL MONITOR other 127.0.0.1 9 0
SENTINEL MONITOR other 127.0.0.1 9 -1
SENTINEL MONITOR other 127.0.0.1 9 x
SENTINEL MONITOR other 127.0.0.1 x 1
SENTINEL MONITOR other 127.0.0.1 99999 1
SENTINEL MONITOR other nohost.invalid 9 1
SENTINEL MONITOR other
SENTINEL REMOVE nobody
SENTINEL RESET
SENTINEL RESET nobody
SENTINEL FAILOVER nobody
SENTINEL SIMULATE-FAILURE HELP
SENTINEL SIMULATE-FAILURE
SENTINEL SIMULATE-FAILURE nothing
SENTINEL SIMULATE-FAILURE crash-after-election crash-after-promotion
SENTINEL
SENTINEL nothing
PING
PING hello
ROLE
PUBLISH channel message
PUBLISH __sentinel__:hello rubbish
GET key
CONFIG GET port
SELECT 0
MULTI
ECHO x
RESET
COMMAND COUNT
ACL WHOAMI
CLIENT GETNAME
AUTH x
SHUTDOWN nothing
"""


@pytest.mark.parametrize("request_line", REQUESTS.strip().splitlines())
def test_replies_are_those_of_redis(both, request_line):
    args = ["" if arg == '""' else arg for arg in request_line.split()]
    ours, theirs = (_alike(each.ask(*args)) for each in both)
    assert ours == theirs


def test_the_same_commands_are_there(both):
    ours, theirs = (set(each.ask("COMMAND", "LIST")) for each in both)
    assert theirs - ours == set()
    assert {name.partition("|")[0] for name in ours} == {name.partition("|")[0] for name in theirs}


def test_info_has_the_same_sections_and_the_same_fields_of_sentinels(both):
    ours, theirs = (each.ask("INFO", "everything") for each in both)
    assert re.findall("^# .*", ours, re.MULTILINE) == re.findall("^# .*", theirs, re.MULTILINE)
    wait_until(lambda: not any(each.client.info()["sentinel_tilt"] for each in both), "pauses are forgotten")
    ours, theirs = (each.ask("INFO", "sentinel") for each in both)
    assert ours == theirs


def test_periods_have_the_same_names(both):
    """The time in TILT is shorter here, since the clock that is used cannot jump."""
    ours, theirs = (each.ask("SENTINEL", "DEBUG") for each in both)
    ours[ours.index("TILT-PERIOD") + 1] = "30000"
    assert ours == theirs


def test_hello_reports_the_mode_and_no_role(both):
    ours, theirs = (each.ask("HELLO") for each in both)
    assert ours[::2] == theirs[::2]
    assert ours[ours.index("mode") + 1] == "sentinel"


def test_info_cache_holds_the_last_info_of_the_primary_and_its_replicas(both):
    for each in both:
        name, cached = each.ask("SENTINEL", "INFO-CACHE", NAME, "nobody")
        assert name == NAME
        assert [re.search("role:(.*)\r", text)[1] for _, text in cached] == ["master", "slave"]
