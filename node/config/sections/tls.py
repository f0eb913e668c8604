"""TLS."""

from node.config.declare import choice, integer, optional, yes_no

_NOT_IN_PYTHON = "Python's ssl module leaves it to OpenSSL"

TLS_PORT = integer("tls-port", 0, "TLS port for clients; 0 disables it.", high=65535)
TLS_CLUSTER = yes_no(
    "tls-cluster", False, "Use TLS for the bus and MIGRATE, and announce the TLS port as the main port."
)
TLS_REPLICATION = yes_no("tls-replication", False, "Use TLS for replication and atomic slot migration.")
TLS_AUTH_CLIENTS = choice(
    "tls-auth-clients", ("no", "yes", "optional"), "yes", "Whether clients must present a certificate."
)
TLS_AUTH_CLIENTS_USER = choice(
    "tls-auth-clients-user",
    ("CN", "URI", "off"),
    "off",
    "The field of a client's certificate that names the user to log in as.",
)
TLS_AUTO_RELOAD_INTERVAL = integer(
    "tls-auto-reload-interval", 0, "Seconds between checks for new certificates; 0 is never."
)
TLS_CERT_FILE = optional("tls-cert-file", "Certificate, followed by its chain (PEM).", volatile=True)
TLS_KEY_FILE = optional("tls-key-file", "Private key for tls-cert-file (PEM).", volatile=True)
TLS_KEY_FILE_PASS = optional("tls-key-file-pass", "Passphrase of tls-key-file.", sensitive=True)
TLS_CLIENT_CERT_FILE = optional(
    "tls-client-cert-file", "Certificate for outgoing connections, instead of tls-cert-file.", volatile=True
)
TLS_CLIENT_KEY_FILE = optional("tls-client-key-file", "Private key for tls-client-cert-file.", volatile=True)
TLS_CLIENT_KEY_FILE_PASS = optional(
    "tls-client-key-file-pass", "Passphrase of tls-client-key-file.", sensitive=True
)
TLS_DH_PARAMS_FILE = optional("tls-dh-params-file", "Diffie-Hellman parameters (PEM).", volatile=True)
TLS_CA_CERT_FILE = optional("tls-ca-cert-file", "CA certificates for verifying peers.", volatile=True)
TLS_CA_CERT_DIR = optional("tls-ca-cert-dir", "Directory of CA certificates, named by hash.", volatile=True)
TLS_PROTOCOLS = optional("tls-protocols", "Allowed TLS versions; the default is TLSv1.2 TLSv1.3.")
TLS_CIPHERS = optional("tls-ciphers", "Ciphers up to TLS 1.2, in OpenSSL's notation.")
TLS_CIPHERSUITES = optional("tls-ciphersuites", "Ciphers of TLS 1.3.", later=_NOT_IN_PYTHON)
TLS_PREFER_SERVER_CIPHERS = yes_no(
    "tls-prefer-server-ciphers", False, "Prefer the server's cipher order to the client's."
)
TLS_SESSION_CACHING = yes_no(
    "tls-session-caching",
    True,
    "Let clients resume sessions, saving half a handshake; with no, only TLS 1.2 resumes, by session ID.",
)
TLS_SESSION_CACHE_SIZE = integer(
    "tls-session-cache-size", 20480, "Sessions cached; 0: no limit.", later=_NOT_IN_PYTHON
)
TLS_SESSION_CACHE_TIMEOUT = integer(
    "tls-session-cache-timeout", 300, "Seconds a session is kept.", later=_NOT_IN_PYTHON
)
