"""Commands that need several nodes of a cluster. Replies are merged only if every node has succeeded."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

import trio

from ctl.core.execute.connect.fleet import concurrently
from ctl.core.execute.read.sharing import sharing_prefix
from ctl.shell.execute.connections import Value, not_run, unconfirmed
from ctl.shell.execute.router import Request, Retries, Router
from ctl.shell.plan.policies import CHOOSE_NODE, DATABASE_WIDE, RECONFIGURING, SPLIT, WAITS, ByNode, Policy
from ctl.shell.plan.table import fields_of
from ctl.snapshot import OTHER_NODE, Address
from ctl.text import listed
from node.resp.client import LinkError, ReplyError

HUNG_AFTER_S = 1.0


async def broadcast(router: Router, request: Request, policy: Policy) -> Value:
    """Raises ReplyError if nothing was sent."""
    prefix = sharing_prefix([arg.decode(errors="replace") for arg in request.argv])
    if prefix is not None and await _shares_users(router):
        await _list_nodes(router)
        with trio.move_on_after(HUNG_AFTER_S):
            await concurrently(partial(_require_own, router, node) for node in router.topology.nodes)
        if failed := [str(node) for node, line in router.topology.nodes.items() if line.failed]:
            router.notify(f"{listed(failed, 'has')} failed, and will get the change later")
        return await router.call(Request(request.spec, [*map(str.encode, prefix), *request.argv]))
    return await ask_all(router, await _recipients(router, request, policy), request, policy)


async def _shares_users(router: Router) -> bool:
    argv = [b"CLUSTER", b"SHARED"]
    reply = await router.call(Request(router.topology.table.find(argv), argv))
    fields = fields_of(reply) if isinstance(reply, list) else reply
    return isinstance(fields, dict) and b"bus" in fields and not fields[b"unsupported"]


async def ask_all(router: Router, nodes: Sequence[Address], request: Request, policy: Policy) -> Value:
    replies: dict[Address, Value] = dict.fromkeys(nodes)

    async def ask(node: Address) -> None:
        replies[node] = await call_node(router, node, request)
        if request.spec.name in WAITS and (used := router.written.get(node)):
            has_failed = isinstance(replies[node], ReplyError) and replies[node].code == "UNCONFIRMED"
            if has_failed if used.proxied_by else node not in router.topology.owners:
                del router.written[node]  # a demoted primary would fail every later WAIT too

    await concurrently(partial(ask, node) for node in nodes)
    values = [each for each in replies.values() if not is_unconcerned(router, request, each)]
    values = values or list(replies.values())
    has_errors = any(isinstance(value, ReplyError) for value in values)
    if request.spec.name == "pubsub|numpat" and not has_errors and sum(values) > max(values):
        return ReplyError(f"ERR several nodes have patterns, which may be the same ones; {CHOOSE_NODE}")
    if policy.merge and not has_errors:
        return policy.merge(values)
    comparable = [_comparable(request, value) for value in values]
    if (policy.is_uniform or has_errors) and all(each == comparable[0] for each in comparable):
        return values[0]
    return ByNode({str(node).encode(): reply for node, reply in replies.items()})


def _comparable(request: Request, reply: Value) -> object:
    if request.spec.name == "config|get" and isinstance(reply, list):  # each node has its own order
        return fields_of(reply)
    return reply.text if isinstance(reply, ReplyError) else reply


def is_unconcerned(router: Router, request: Request, reply: Value) -> bool:
    """Whether the node has no script to kill, or no part of the database. The latter is asked only if the
    user is denied INFO, which tells that a database is unsharded.
    """
    code = reply.code if isinstance(reply, ReplyError) else ""
    return code == "NOTBUSY" or (
        code == "MOVED" and router.pool.db > 0 and request.spec.name in DATABASE_WIDE
    )


async def _recipients(router: Router, request: Request, policy: Policy) -> Sequence[Address]:
    topology = router.topology
    if request.spec.name in WAITS and router.written:
        return list(router.written)
    if policy.merge and not policy.with_replicas:
        primaries = await reachable_primaries(router)
        return [node for node in primaries if request.spec.name not in WAITS or topology.nodes[node].slots]
    await _list_nodes(router)
    nodes = topology.primaries
    if request.spec.name in RECONFIGURING:
        nodes = list(topology.nodes)
    elif policy.with_replicas:
        if failed := [node for node, line in topology.nodes.items() if line.failed and not line.slots]:
            router.notify(f"skipping {listed(map(str, failed))}, which failed")
        nodes = [node for node in topology.nodes if node not in failed]
    await concurrently(partial(_require_own, router, node) for node in nodes if not topology.has_failed(node))
    return nodes


async def _require_own(router: Router, node: Address) -> None:
    """Raises NoAnswerError if another node answers. Any other failure becomes this node's reply later."""
    try:
        await router.pool.get(node)
    except (LinkError, ReplyError) as error:
        if isinstance(error, LinkError) and error.reason.startswith(OTHER_NODE):
            raise not_run(error) from error


async def _list_nodes(router: Router) -> None:
    """No redirection would reveal a new shard, so this always asks."""
    router.topology.is_stale = True
    await router.topology.update()
    if not router.topology.primaries:
        reason = router.topology.refusal or "no primary is known"
        code = "NOAUTH" if reason.startswith("NOAUTH") else "ERR"
        raise ReplyError(f"{code} cannot list the shards that this command needs ({reason}); {CHOOSE_NODE}")


async def reachable_primaries(router: Router, retries: Retries | None = None) -> list[Address]:
    """Waits until every shard has a primary that accepts connections. Raises ReplyError."""
    retries = retries or Retries(router)
    while True:
        await _list_nodes(router)
        primaries = router.topology.primaries
        if router.topology.lacks_address:
            await retries.pause(LinkError(str(router.topology.home), "a primary has no known address"))
            continue
        for node in primaries:
            try:
                await router.pool.get(node)
            except LinkError as error:
                await retries.pause(error)
                break
        else:
            return primaries


async def call_node(router: Router, node: Address, request: Request) -> Value:
    connection = None
    try:
        connection = await router.pool.get(node, request.argv)
        if node in router.topology.owners:  # a witness has no replica to wait for
            router.note_write(request.spec, connection)
        return (await connection.call(request.argv))[0]
    except ReplyError as error:
        return error
    except LinkError as error:
        return unconfirmed(error) if connection else not_run(error)


async def key_by_key(router: Router, request: Request) -> Value:
    """Runs a command of SPLIT whose keys are in different slots."""
    spec, (name, *arguments) = request
    step, merge = SPLIT[spec.name]
    if len(arguments) % step:
        return ReplyError(f"ERR wrong number of arguments for '{spec.name}' command")
    parts = [
        Request(replace(spec, key_at=1), [name, *arguments[at : at + step]])
        for at in range(0, len(arguments), step)
    ]
    replies = await router.pipeline(parts)
    if errors := [reply for reply in replies if isinstance(reply, ReplyError)]:
        return type(errors[0])(f"{errors[0].text} (failed for {len(errors)} of {len(parts)} keys)")
    return merge(replies)
