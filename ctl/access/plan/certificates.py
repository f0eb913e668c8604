"""Rotates certificates, and optionally the certificate authority, without interrupting clients.

    all nodes trust both authorities
    pause: clients must trust the new authority too, before they see its certificates
    the nodes get the new certificates
    pause: clients that present certificates need new ones before the old authority is dropped
    the nodes trust only the new authority

If the authority stays the same, the certificates change in one step. Existing connections keep the
certificates they started with. Paths are as the nodes see them.
"""

from collections.abc import Mapping, Sequence

from ctl.access.plan.passwords import SENTINELS, is_among
from ctl.changes.plan.change import Configure, Pause, Step
from ctl.core.plan.steps import PlanError
from ctl.settings.plan import plan_set_config
from ctl.snapshot import ClusterSnapshot
from ctl.text import listed

AUTHORITY = "tls-ca-cert-file"
PAIR = ("tls-cert-file", "tls-key-file")
OWN_PAIR = ("tls-client-cert-file", "tls-client-key-file")
DIRECTIVES = (AUTHORITY, "tls-ca-cert-dir", *PAIR, *OWN_PAIR, "tls-auth-clients")
_SERVER_AUTH, _CLIENT_AUTH = (bytes.fromhex(f"06082b0601050507030{last}") for last in "12")
"""The key purposes 1.3.6.1.5.5.7.3.1 and .2 in DER."""

Settings = Mapping[str, Mapping[str, str]]
"""Directives and their values, by node id."""


def plan_certificates(
    snapshot: ClusterSnapshot,
    current: Settings,
    pair: Sequence[str],
    authority: str | None,
    both: str,
    program: str,
) -> tuple[Step, ...]:
    """Plans a rotation of certificates.

    `pair` is a certificate and its key. `both` is a file with the old and the new authority. `program` is
    the command prefix for hints. Raises PlanError.
    """
    _require_reconfigurable(snapshot, current)
    if plain := [m.name for m in snapshot.members if not current.get(m.node_id, {}).get(PAIR[0], "?")]:
        first = "To turn TLS on, restart nodes with tls-port, tls-cert-file and tls-key-file."
        raise PlanError(f"{listed(plain, 'has')} no certificate", first)
    certificates = dict(zip(PAIR, pair, strict=True))
    keeps_client = authority is None and any(map(has_separate_client, current.values()))
    if not keeps_client and any(settings.get(OWN_PAIR[0]) for settings in current.values()):
        certificates |= dict(zip(OWN_PAIR, pair, strict=True))
    if authority is None:
        return _configure(snapshot, current, certificates)
    if any(settings.get("tls-ca-cert-dir") for settings in current.values()):
        raise PlanError(
            "the nodes read CA certificates from a directory (tls-ca-cert-dir)",
            "Put the new one there, too, and change only the certificates: leave --new-cacert out.",
        )
    between = {node: {**settings, AUTHORITY: both} for node, settings in current.items()}
    shown = any(settings.get("tls-auth-clients") != "no" for settings in current.values())
    last = Pause(
        "the nodes have the new certificates",
        f"Give clients new ones, too. Then `{program} resume` makes the nodes trust only {authority}.",
    )
    return (
        *_configure(snapshot, current, {AUTHORITY: both}),
        Pause(
            "the nodes trust both CAs",
            f"Have your clients trust both, too: {both}. Then `{program} resume` changes the certificates.",
        ),
        *_configure(snapshot, current, certificates),
        *((last,) if shown else ()),
        *_configure(snapshot, between, {AUTHORITY: authority}),
    )


def has_separate_client(settings: Mapping[str, str]) -> bool:
    """Whether a node connects to others with another certificate than it serves with."""
    return settings.get(OWN_PAIR[0], "") not in ("", settings.get(PAIR[0]))


def certificate_risks(current: Settings, authority: str | None) -> tuple[str, ...]:
    if not any(map(has_separate_client, current.values())):
        return ()
    names = " and ".join(OWN_PAIR)
    if authority is None:
        return (f"The nodes keep their client certificate. To renew it, set {names}.",)
    return (
        "The new certificate also replaces the nodes' client certificate, which the new CA may not verify. "
        f"For a separate one, set {names} afterwards.",
    )


def is_for_servers_only(certificate: bytes) -> bool:
    """Whether it allows serverAuth but not clientAuth. Searches the DER, as Python decodes neither."""
    return _SERVER_AUTH in certificate and _CLIENT_AUTH not in certificate


def verifies_peers(settings: Mapping[str, str]) -> bool:
    """Whether a node checks the certificates of other nodes that connect to it. The bus always does."""
    of_replicas = settings.get("tls-replication") == "yes" and settings.get("tls-auth-clients") != "no"
    return of_replicas or settings.get("tls-cluster") == "yes"


def _require_reconfigurable(snapshot: ClusterSnapshot, current: Settings) -> None:
    """Rejects Redis and Valkey sentinels, which neither report their TLS directives nor accept new ones."""
    sentinels = [m for m in snapshot.members if m.reachable and is_among(m, (SENTINELS,))]
    if fixed := [member.name for member in sentinels if PAIR[0] not in current[member.node_id]]:
        raise PlanError(
            f"{listed(fixed, 'needs')} a restart to change certificates: only Shoal's sentinels do it live",
            "Add `--only servers`. Then edit sentinel.conf and restart the sentinels one by one.",
        )


def _configure(
    snapshot: ClusterSnapshot, current: Settings, values: Mapping[str, str]
) -> tuple[Configure, ...]:
    before = {node: {name: settings[name] for name in values} for node, settings in current.items()}
    return plan_set_config(snapshot, values, before, rewrite=True)
