"""Whether each node could log in to its primary, and to the nodes that a failover may make its primary.

A replication link outlives a change of password, so a wrong masterauth shows only at the next connection,
perhaps months later. The nodes' masteruser and masterauth are therefore compared with their peers' ACL users.
Two Shoal nodes of a cluster need no login, since they have its key.
"""

from collections.abc import Iterator, Mapping

from ctl.core.plan.engines import is_supported_shoal
from ctl.health.plan.findings.finding import Finding, names
from ctl.inspection import Account, Inspection
from ctl.snapshot import Member
from ctl.text import quoted

SET_MASTERAUTH = "ctl cluster set-config --stdin masterauth"


def refused_logins(inspection: Inspection) -> Iterator[Finding]:
    """Reports nodes that could not log in to their shard, with one finding for each reason."""
    snapshot = inspection.snapshot
    refused: dict[tuple[str, str], list[tuple[Member, Member]]] = {}
    for primary in snapshot.primaries:
        shard = (primary, *snapshot.replicas_of(primary.node_id))
        for node, peer in ((node, peer) for node in shard for peer in shard if node is not peer):
            if all(
                is_supported_shoal(m.server) and m.view and m.view.info.get("cluster_enabled") == "1"
                for m in (node, peer)
            ):
                continue
            config, accounts = inspection.facts_of(node).config or {}, inspection.facts_of(peer).accounts
            if "masterauth" in config and accounts and (refusal := _refusal(config, accounts)):
                refused.setdefault(refusal, []).append((node, peer))
    for (reason, action), pairs in refused.items():
        nodes = list(dict.fromkeys(node for node, _ in pairs))
        peers = names(peer for _, peer in pairs) if len(nodes) == 1 else "the other nodes of their shards"
        yield Finding(
            "warning",
            "replication-auth",
            f"{names(nodes)} cannot log in to {peers}: {reason}",
            "Replication stops at the next lost connection, restart or failover.",
            tuple(node.node_id for node in nodes),
            action,
        )


def _refusal(config: Mapping[str, str], accounts: Mapping[str, Account]) -> tuple[str, str] | None:
    """Why a peer with `accounts` refuses a replica with `config`, and the remedy; None if it accepts it."""
    user, password = config.get("masteruser", ""), config["masterauth"]
    name = user if user and password else "default"  # without a password a replica sends no AUTH
    account = accounts.get(name)
    if not password and not (account and account.enabled and account.nopass):
        return "a password is required, and masterauth is empty", SET_MASTERAUTH
    if account is None or not account.enabled:
        return (
            f"the user {quoted(name)} is missing or disabled",
            "ctl cluster set-config masteruser USER --stdin masterauth",
        )
    if password and not user and account.nopass:  # AUTH with one argument is an error then
        return "masterauth is set, but no password is required", "ctl cluster set-config masterauth ''"
    if not account.accepts(password):
        return f"masterauth is not a password of the user {quoted(name)}", SET_MASTERAUTH
    return None
