"""TLS for clients, the bus and replication: OpenSSL's configuration, and TLS sockets."""
