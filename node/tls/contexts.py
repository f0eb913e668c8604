"""Builds OpenSSL contexts from the tls-* directives, and rebuilds them when one changes.

A node has three contexts. One is for clients, which may have to present certificates (tls-auth-clients). One
is for the bus, whose nodes always must. One is for outgoing connections: bus links, replication and moving
keys. As in Redis, nodes are verified by certificate authority, not by name, since they connect by address.

If OpenSSL rejects a change (a certificate is unreadable or does not match its key), the whole change is
refused, and new connections use the old contexts. Existing connections always keep their context. With
tls-auto-reload-interval the files are reloaded when they have been replaced.

Source: redis.conf's chapter on TLS/SSL; the log lines are Redis 7.2's.
"""

import os
import socket
import ssl
import time
import warnings
from contextlib import suppress
from typing import NamedTuple

from node.config import table as directives
from node.config.config import Config
from node.config.directive import ConfigError, Directive
from node.observe.info import Fields
from node.observe.log import Log
from node.resp.stream import TlsClient, reason_of
from node.tls.certificates import Certificate, names_of, read_certificate
from node.tls.socket import TlsSocket

_FOLLOWED: tuple[Directive[int] | Directive[bool] | Directive[str], ...] = (
    directives.TLS_PORT,
    directives.TLS_CLUSTER,
    directives.TLS_REPLICATION,
    directives.TLS_AUTH_CLIENTS,
    directives.TLS_CERT_FILE,
    directives.TLS_KEY_FILE,
    directives.TLS_KEY_FILE_PASS,
    directives.TLS_CLIENT_CERT_FILE,
    directives.TLS_CLIENT_KEY_FILE,
    directives.TLS_CLIENT_KEY_FILE_PASS,
    directives.TLS_DH_PARAMS_FILE,
    directives.TLS_CA_CERT_FILE,
    directives.TLS_CA_CERT_DIR,
    directives.TLS_PROTOCOLS,
    directives.TLS_CIPHERS,
    directives.TLS_PREFER_SERVER_CIPHERS,
    directives.TLS_SESSION_CACHING,
)
_FILES = (
    directives.TLS_CERT_FILE,
    directives.TLS_KEY_FILE,
    directives.TLS_CLIENT_CERT_FILE,
    directives.TLS_CLIENT_KEY_FILE,
    directives.TLS_DH_PARAMS_FILE,
    directives.TLS_CA_CERT_FILE,
)
_REPORTED = {
    "server": directives.TLS_CERT_FILE,
    "client": directives.TLS_CLIENT_CERT_FILE,
    "ca": directives.TLS_CA_CERT_FILE,
}
_VERSIONS = {
    "tlsv1": (ssl.TLSVersion.TLSv1, ssl.OP_NO_TLSv1),
    "tlsv1.1": (ssl.TLSVersion.TLSv1_1, ssl.OP_NO_TLSv1_1),
    "tlsv1.2": (ssl.TLSVersion.TLSv1_2, ssl.OP_NO_TLSv1_2),
    "tlsv1.3": (ssl.TLSVersion.TLSv1_3, ssl.OP_NO_TLSv1_3),
}
_DEFAULT_VERSIONS = "TLSv1.2 TLSv1.3"
_VERIFICATION = {"no": ssl.CERT_NONE, "optional": ssl.CERT_OPTIONAL, "yes": ssl.CERT_REQUIRED}


class TlsError(Exception):
    """The directives do not give a usable TLS configuration; the message says why."""


class Contexts(NamedTuple):
    """The contexts for new connections."""

    clients: ssl.SSLContext
    bus: ssl.SSLContext
    outgoing: ssl.SSLContext


class Tls:
    """Keeps the node's TLS contexts in step with its directives.

    `contexts` is None while no directive asks for TLS.
    """

    def __init__(self, config: Config, log: Log) -> None:
        self._config = config
        self._log = log
        self.contexts: Contexts | None = None
        self._loaded: dict[str, Certificate] = {}  # the files may have been replaced since
        self._files: list[object] = []  # the files' state at the last load, successful or not
        self._seconds = 0  # since the files were last checked
        config.on_change_of(_FOLLOWED, self._follow)

    def configure(self) -> None:
        """Builds the contexts; called at start. Raises TlsError."""
        self.contexts = make_contexts(self._config) if self._is_wanted() else None
        self._files = self._stat_files()
        self._loaded = {}
        for name, directive in _REPORTED.items():
            if self.contexts and (path := self._config[directive]):
                with suppress(OSError, ValueError):
                    self._loaded[name] = read_certificate(self._config.resolve(path))

    def _is_wanted(self) -> bool:
        config = self._config
        return bool(
            config[directives.TLS_PORT]
            or config[directives.CLUSTER_PROXY_TLS_PORT]
            or config[directives.TLS_CLUSTER]
            or config[directives.TLS_REPLICATION]
        )

    def _follow(self) -> None:
        """Applies the directives after CONFIG SET. Raises ConfigError, with nothing changed."""
        try:
            self.configure()
        except TlsError as error:
            self._log.warning(str(error))
            raise ConfigError("Unable to update TLS configuration. Check server logs.") from None

    # Certificate renewal

    def every_second(self) -> None:
        """Reloads the files every tls-auto-reload-interval if any has changed. A set that does not work yet,
        such as a certificate whose key is still to come, changes nothing.
        """
        interval_s = self._config[directives.TLS_AUTO_RELOAD_INTERVAL]
        self._seconds += 1
        if not interval_s or self._seconds < interval_s or self.contexts is None:
            return
        self._seconds = 0
        files = self._stat_files()
        if files == self._files:
            return
        self._files = files
        try:
            self.configure()
        except TlsError as error:
            self._log.warning(
                f"TLS materials changed but could not be loaded, so the old ones are kept: {error}"
            )
        else:
            self._log.notice("TLS materials reloaded successfully")

    def _stat_files(self) -> list[object]:
        """A fingerprint of the files, which changes when a file is replaced or a symlink is repointed."""
        paths = [self._config.resolve(path) for each in _FILES if (path := self._config[each])]
        if authorities := self._config[directives.TLS_CA_CERT_DIR]:
            directory = self._config.resolve(authorities)
            with suppress(OSError):
                paths += sorted(os.path.join(directory, name) for name in os.listdir(directory))
        return [_state_of(path) for path in paths]

    def info(self) -> Fields:
        """The fields of INFO tls, as in Valkey 9.1."""
        for name in _REPORTED:
            found = self._loaded.get(name)
            left_s = int(found.expires_s - time.time()) if found else 0
            yield f"tls_{name}_cert_serial", found.serial if found else "none"
            yield f"tls_{name}_cert_expires_in_seconds", left_s

    # Connections

    def names_of(self, client: TlsSocket) -> list[bytes]:
        """The user names that a client's certificate may log in as, according to tls-auth-clients-user."""
        what = self._config[directives.TLS_AUTH_CLIENTS_USER]
        return [] if what == "off" else names_of(client.peer(), what)

    def for_client(self, plain: socket.socket) -> TlsSocket:
        """Wraps a client connection accepted on tls-port."""
        assert self.contexts is not None, "a TLS port without TLS"
        return TlsSocket.over(plain, self.contexts.clients, server_side=True)

    def for_bus(self, plain: socket.socket, *, opened: bool) -> TlsSocket | None:
        """Wraps a bus link, `opened` by us or accepted, in TLS; None if the bus is plain."""
        contexts = self.contexts
        if contexts is None or not self._config[directives.TLS_CLUSTER]:
            return None
        context = contexts.outgoing if opened else contexts.bus
        return TlsSocket.over(plain, context, server_side=not opened)

    def to_primary(self) -> TlsClient | None:
        """Returns the TLS settings for replication and atomic slot migration; None without TLS."""
        return self._outgoing(directives.TLS_REPLICATION)

    def to_node(self) -> TlsClient | None:
        """Returns the TLS settings for MIGRATE; None without TLS."""
        return self._outgoing(directives.TLS_CLUSTER)

    def _outgoing(self, directive: Directive[bool]) -> TlsClient | None:
        if self.contexts is None or not self._config[directive]:
            return None
        return TlsClient(self.contexts.outgoing)


def _state_of(path: str) -> object:
    try:
        seen = os.stat(path)
    except OSError:
        return path
    return path, seen.st_ino, seen.st_size, seen.st_mtime_ns


def make_contexts(config: Config) -> Contexts:
    """Builds the OpenSSL contexts from the directives. Raises TlsError."""
    certificate, key = config[directives.TLS_CERT_FILE], config[directives.TLS_KEY_FILE]
    password = config[directives.TLS_KEY_FILE_PASS]
    if not certificate:
        raise TlsError("No tls-cert-file configured!")
    if not key:
        raise TlsError("No tls-key-file configured!")
    verification = config[directives.TLS_AUTH_CLIENTS]
    among_nodes = config[directives.TLS_CLUSTER] or config[directives.TLS_REPLICATION]
    has_authorities = config[directives.TLS_CA_CERT_FILE] or config[directives.TLS_CA_CERT_DIR]
    if (verification != "no" or among_nodes) and not has_authorities:
        raise TlsError(
            "Either tls-ca-cert-file or tls-ca-cert-dir must be specified when tls-cluster, "
            "tls-replication or tls-auth-clients are enabled!"
        )
    clients = _server_side(config)
    clients.verify_mode = _VERIFICATION[verification]
    bus = _server_side(config)
    bus.verify_mode = ssl.CERT_REQUIRED
    outgoing = _base(config, ssl.PROTOCOL_TLS_CLIENT)
    outgoing.check_hostname = False  # nodes know each other by address
    own, own_key = config[directives.TLS_CLIENT_CERT_FILE], config[directives.TLS_CLIENT_KEY_FILE]
    if own and own_key:
        certificate, key, password = own, own_key, config[directives.TLS_CLIENT_KEY_FILE_PASS]
    _load_pair(config, outgoing, certificate, key, password)
    return Contexts(clients, bus, outgoing)


def _server_side(config: Config) -> ssl.SSLContext:
    context = _base(config, ssl.PROTOCOL_TLS_SERVER)
    _load_pair(
        config,
        context,
        config[directives.TLS_CERT_FILE],
        config[directives.TLS_KEY_FILE],
        config[directives.TLS_KEY_FILE_PASS],
    )
    context.options |= ssl.OP_NO_RENEGOTIATION
    if config[directives.TLS_PREFER_SERVER_CIPHERS]:
        context.options |= ssl.OP_CIPHER_SERVER_PREFERENCE
    else:
        context.options &= ~ssl.OP_CIPHER_SERVER_PREFERENCE
    if not config[directives.TLS_SESSION_CACHING]:
        context.options |= ssl.OP_NO_TICKET
        context.num_tickets = 0
    parameters = config[directives.TLS_DH_PARAMS_FILE]
    if parameters:
        try:
            context.load_dh_params(_readable(config, "tls-dh-params-file", parameters))
        except (ssl.SSLError, OSError) as error:
            raise TlsError(f"Failed to load DH params file {parameters}: {reason_of(error)}") from None
    return context


def _base(config: Config, protocol: int) -> ssl.SSLContext:
    """A context with the settings common to the client and server sides."""
    context = ssl.SSLContext(protocol)
    _set_versions(context, config[directives.TLS_PROTOCOLS] or _DEFAULT_VERSIONS)
    ciphers = config[directives.TLS_CIPHERS]
    if ciphers:
        try:
            context.set_ciphers(ciphers)
        except ssl.SSLError:
            raise TlsError(f"Failed to configure ciphers: {ciphers}") from None
    file, directory = config[directives.TLS_CA_CERT_FILE], config[directives.TLS_CA_CERT_DIR]
    if file or directory:
        try:
            context.load_verify_locations(
                _readable(config, "tls-ca-cert-file", file) if file else None,
                _readable(config, "tls-ca-cert-dir", directory) if directory else None,
            )
        except (ssl.SSLError, OSError) as error:
            raise TlsError(
                f"Failed to configure CA certificate(s) {file or directory}: {reason_of(error)}"
            ) from None
    return context


def _set_versions(context: ssl.SSLContext, text: str) -> None:
    words = [word.lower() for word in text.split()]
    if not words or not set(words) <= _VERSIONS.keys():
        raise TlsError(
            "Invalid tls-protocols specified. "
            "Use a combination of 'TLSv1', 'TLSv1.1', 'TLSv1.2' and 'TLSv1.3'."
        )
    wanted = [_VERSIONS[word][0] for word in words]
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", DeprecationWarning)  # the operator has asked for old versions by name
        context.minimum_version, context.maximum_version = min(wanted), max(wanted)
        for word, (version, without) in _VERSIONS.items():
            if word not in words and min(wanted) < version < max(wanted):
                context.options |= without


def _load_pair(config: Config, context: ssl.SSLContext, certificate: str, key: str, password: str) -> None:
    files = _readable(config, "certificate", certificate), _readable(config, "private key", key)
    try:
        context.load_cert_chain(*files, password=lambda: password)  # else OpenSSL would prompt on a terminal
    except (ssl.SSLError, OSError) as error:
        raise TlsError(
            f"Failed to load certificate {certificate} with private key {key}: {reason_of(error)}"
        ) from None


def _readable(config: Config, what: str, path: str) -> str:
    """The path resolved against `dir`. Raises TlsError, which unlike OpenSSL's error names the file."""
    resolved = config.resolve(path)
    if not os.access(resolved, os.R_OK):
        why = os.strerror(13) if os.path.exists(resolved) else os.strerror(2)
        raise TlsError(f"Failed to load {what}: {path}: {why}")
    return resolved
